// Runs many workers and senders of the Go SDK in one process. The arguments are their queues.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math"
	"math/rand/v2"
	"os"
	"time"

	"raftsched"
)

func handle(_ context.Context, e *raftsched.Execution, in order) (int, error) {
	work(in)
	if in.Fails && e.Attempt == 1 {
		return 0, fmt.Errorf("no response for customer %d", in.Customer)
	}
	countRun(in)
	return in.Customer, nil
}

func sender(handlers int, withKeys bool) sendFunc {
	client := must(raftsched.NewClient(raftsched.Config{Token: os.Getenv("FLEET_SENDER_TOKEN")}))
	return func(ctx context.Context, in order) error {
		handler, tenant := rand.IntN(handlers), fmt.Sprint("t", int(math.Pow(1000, rand.Float64())))
		options := []raftsched.Option{raftsched.Queue(flag.Arg(handler % flag.NArg())), raftsched.Tenant(tenant)}
		if withKeys {
			// Real keys arrive in no order, so they touch pages all over their index.
			options = append(options, raftsched.JobKey(fmt.Sprintf("order-%016x", rand.Uint64())))
		}
		_, err := client.Create(ctx, fmt.Sprint("h", handler), in, options...)
		return err
	}
}

func main() {
	handlers := flag.Int("handlers", 0, "number of handler names")
	apart := flag.Duration("apart", 0, "time between the starts of two workers")
	withKeys := flag.Bool("keys", false, "give each job its own job key")
	flag.Parse()
	for number := range *workers {
		worker := &raftsched.Worker{Name: fmt.Sprint("worker-", number), Queues: flag.Args(), Concurrency: *slots}
		for handler := range *handlers {
			raftsched.Handle(worker, fmt.Sprint("h", handler), handle)
		}
		go func() { log.Fatal(worker.Run(context.Background())) }()
		time.Sleep(*apart)
	}
	runSenders(func() sendFunc { return sender(*handlers, *withKeys) })
	select {}
}
