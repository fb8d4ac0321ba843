// The benchmark's worker in Go. Its arguments are its name, the number of handlers, and the queues.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"

	"raftsched"
)

type order struct {
	Customer int  `json:"customer"`
	Fails    bool `json:"fails"`
}

type receipt struct {
	Sent int `json:"sent"`
}

func send(_ context.Context, e *raftsched.Execution, in *order) (any, error) {
	switch {
	case in == nil:
		return nil, nil
	case in.Fails && e.Attempt == 1:
		return nil, fmt.Errorf("no response for customer %d", in.Customer)
	}
	return receipt{in.Customer}, nil
}

func main() {
	handlers, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	worker := &raftsched.Worker{Name: os.Args[1], Queues: os.Args[3:]}
	for number := range handlers {
		raftsched.Handle(worker, fmt.Sprint("h", number), send)
	}
	log.Fatal(worker.Run(context.Background()))
}
