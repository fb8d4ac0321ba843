// Fills the queue of asynq or NATS JetStream, or runs many of its workers and senders in one process.
// The arguments are "asynq" or "nats", and the address of each server.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"strings"
	"sync"
	"time"

	"github.com/hibiken/asynq"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const fillers = 200

var ctx = context.Background()

type system interface {
	createQueue()
	// sender connects, and returns a function that adds one job and is meant for this many concurrent callers.
	sender(callers int) sendFunc
	// worker connects, and returns the function that starts its work.
	worker() func()
}

func handle(payload []byte) {
	var in order
	check(json.Unmarshal(payload, &in))
	work(in)
	countRun(in)
}

type asynqSystem struct{ address string }

func (s asynqSystem) redis(connections int) asynq.RedisClientOpt {
	return asynq.RedisClientOpt{Addr: s.address, PoolSize: connections, ReadTimeout: time.Minute}
}

// asynq creates a queue with its first task.
func (asynqSystem) createQueue() {}

func (s asynqSystem) sender(callers int) sendFunc {
	client := asynq.NewClient(s.redis(callers))
	return func(ctx context.Context, in order) error {
		_, err := client.EnqueueContext(ctx, asynq.NewTask("h", must(json.Marshal(in))), asynq.Retention(time.Hour))
		return err
	}
}

func (s asynqSystem) worker() func() {
	server := asynq.NewServer(s.redis(4), asynq.Config{Concurrency: *slots, LogLevel: asynq.ErrorLevel})
	check(server.Ping())
	run := func(_ context.Context, task *asynq.Task) error {
		handle(task.Payload())
		return nil
	}
	return func() { check(server.Start(asynq.HandlerFunc(run))) }
}

type natsSystem struct{ addresses []string }

// retried repeats a call while the servers start and elect their leaders.
func retried[T any](call func(context.Context) (T, error)) T {
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		attempt, cancel := context.WithTimeout(ctx, time.Second)
		value, err := call(attempt)
		cancel()
		if err == nil || time.Now().After(deadline) {
			return must(value, err)
		}
	}
}

func (s natsSystem) connect() jetstream.JetStream {
	connection := must(nats.Connect(strings.Join(s.addresses, ","), nats.Timeout(time.Minute)))
	return must(jetstream.New(connection, jetstream.WithDefaultTimeout(time.Minute)))
}

func (s natsSystem) createQueue() {
	client := s.connect()
	stream := retried(func(ctx context.Context) (jetstream.Stream, error) {
		return client.CreateStream(ctx, jetstream.StreamConfig{Name: "jobs", Replicas: len(s.addresses)})
	})
	must(stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "work", MaxAckPending: -1}))
}

func (s natsSystem) sender(int) sendFunc {
	client := s.connect()
	return func(ctx context.Context, in order) error {
		_, err := client.Publish(ctx, "jobs", must(json.Marshal(in)))
		return err
	}
}

func (s natsSystem) worker() func() {
	client, busy := s.connect(), make(chan struct{}, *slots)
	consumer := retried(func(ctx context.Context) (jetstream.Consumer, error) {
		consumer, err := client.Consumer(ctx, "jobs", "work")
		if err == nil && len(s.addresses) > 1 {
			// A pull request is lost if it arrives before the consumer has a leader.
			if cluster := consumer.CachedInfo().Cluster; cluster == nil || cluster.Leader == "" {
				err = nats.ErrNoResponders
			}
		}
		return consumer, err
	})
	run := func(message jetstream.Msg) {
		busy <- struct{}{}
		go func() {
			handle(message.Data())
			<-busy
			check(message.Ack())
		}()
	}
	return func() { must(consumer.Consume(run, jetstream.PullMaxMessages(*slots*2))) }
}

func fill(send sendFunc, jobs int) {
	var group sync.WaitGroup
	for first := range fillers {
		group.Go(func() {
			for number := first; number < jobs; number += fillers {
				check(send(ctx, order{Customer: number}))
			}
		})
	}
	group.Wait()
}

func main() {
	jobs := flag.Int("fill", -1, "create the queue with this many jobs, and exit")
	flag.Parse()
	peer := map[string]system{"asynq": asynqSystem{flag.Arg(1)}, "nats": natsSystem{flag.Args()[1:]}}[flag.Arg(0)]
	if *jobs >= 0 {
		peer.createQueue()
		fill(peer.sender(fillers), *jobs)
		return
	}
	var starts []func()
	for range *workers {
		starts = append(starts, peer.worker())
	}
	for _, start := range starts {
		go start()
	}
	runSenders(func() sendFunc { return peer.sender(4) })
	select {}
}
