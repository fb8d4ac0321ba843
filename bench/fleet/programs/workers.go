// Runs many workers of the Go SDK in one process. The arguments are their queues.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"time"

	"raftsched"
)

func send(_ context.Context, e *raftsched.Execution, in order) (int, error) {
	work()
	if in.Fails && e.Attempt == 1 {
		return 0, fmt.Errorf("no response for customer %d", in.Customer)
	}
	countRun(in)
	return in.Customer, nil
}

func main() {
	handlers := flag.Int("handlers", 0, "number of handler names")
	apart := flag.Duration("apart", 0, "time between the starts of two workers")
	flag.Parse()
	for number := range *workers {
		worker := &raftsched.Worker{Name: fmt.Sprint("worker-", number), Queues: flag.Args(), Concurrency: *slots}
		for handler := range *handlers {
			raftsched.Handle(worker, fmt.Sprint("h", handler), send)
		}
		go func() { log.Fatal(worker.Run(context.Background())) }()
		time.Sleep(*apart)
	}
	select {}
}
