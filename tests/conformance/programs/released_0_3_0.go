// The suite's program as 0.3.0 had it. It must compile and work unchanged with every later module.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"raftsched"
	pb "raftsched/raftschedv1"
)

const queue = "conformance"

type execution = *raftsched.Execution

var stopReasons = map[error]string{
	raftsched.ErrCancelled:  "CANCELLED",
	raftsched.ErrRunTimeout: "RUN_TIMEOUT",
	raftsched.ErrLeaseLost:  "LEASE_LOST",
	raftsched.ErrReplaced:   "REPLACED",
	raftsched.ErrShutdown:   "SHUTDOWN",
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	switch os.Args[1] {
	case "worker":
		check(worker().Run(ctx))
	case "create":
		client := must(raftsched.NewClient(raftsched.Config{Timeout: must(time.ParseDuration(os.Args[3] + "ms"))}))
		job := must(client.Create(ctx, "echo", nil, raftsched.Name(os.Args[2]), raftsched.Cron("0 0 1 1 *", "")))
		fmt.Println(job.Id, must(client.Get(ctx, job.Id)).GetName())
	case "wait":
		client := must(raftsched.NewClient(raftsched.Config{}))
		fmt.Println(must(raftsched.WaitResult[string](ctx, client, must(strconv.ParseUint(os.Args[2], 10, 64)))))
	case "tour":
		tour(ctx, must(raftsched.NewClient(raftsched.Config{})), os.Args[2])
	}
}

func worker() *raftsched.Worker {
	grace := must(time.ParseDuration(cmp.Or(os.Getenv("GRACE_MS"), "60000") + "ms"))
	w := &raftsched.Worker{Queues: []string{queue}, Concurrency: 4, Grace: grace}
	handle(w, "echo", func(_ context.Context, _ execution, payload []byte) ([]byte, error) { return payload, nil })
	handle(w, "zeros", func(_ context.Context, _ execution, count int) ([]byte, error) { return make([]byte, count), nil })
	handle(w, "add", func(_ context.Context, _ execution, terms struct{ A, B int }) (map[string]int, error) {
		return map[string]int{"sum": terms.A + terms.B}, nil
	})
	handle(w, "describe", func(_ context.Context, e execution, _ struct{}) (string, error) {
		return fmt.Sprint(e.IdempotencyKey(), " ", e.Attempt, e.Token), nil
	})
	handle(w, "hold", func(ctx context.Context, e execution, path string) (any, error) {
		check(e.Progress(3, 10, "holding"))
		for {
			if _, err := os.Stat(path); err == nil {
				return nil, nil
			}
			select {
			case <-ctx.Done():
				fmt.Println("stopped", e.ID, stopReasons[context.Cause(ctx)])
				return nil, ctx.Err()
			case <-time.After(20 * time.Millisecond):
			}
		}
	})
	handle(w, "fail", func(_ context.Context, _ execution, how string) (any, error) {
		declined := raftsched.WithClass(errors.New("declined"), "app.Declined")
		switch how {
		case "permanent":
			return nil, fmt.Errorf("wrapped: %w", raftsched.Permanent(declined))
		case "later":
			return nil, raftsched.RetryAfter(declined, 90*time.Second)
		case "snooze":
			return nil, raftsched.Snooze(time.Minute)
		case "odd":
			return nil, fmt.Errorf("declined: %w", (*os.PathError)(nil))
		case "crash":
			panic("declined \xff")
		}
		return nil, declined
	})
	handle(w, "resume", func(_ context.Context, e execution, _ struct{}) (json.RawMessage, error) {
		if e.LastProgress != nil {
			return e.LastProgress, nil
		}
		check(e.Progress(map[string]int{"cursor": 7}, 0, ""))
		return nil, raftsched.RetryAfter(errors.New("again"), 0)
	})
	handle(w, "follow", func(ctx context.Context, e execution, step string) (string, error) {
		result, err := raftsched.UpstreamResult[string](ctx, e, step)
		return result + "!", err
	})
	type order struct {
		Key          string
		Ms, Failures int
	}
	handle(w, "once", func(ctx context.Context, e execution, o order) (string, error) {
		key := cmp.Or(o.Key, e.IdempotencyKey())
		result, err := raftsched.Dedup(ctx, e, raftsched.Key{Name: o.Key}, func() (string, error) {
			fmt.Println("effect", key)
			time.Sleep(time.Duration(o.Ms) * time.Millisecond)
			return fmt.Sprint("go/", e.Token), nil
		})
		if err != nil {
			return "", err
		}
		fmt.Println("saw", key, result)
		if e.Attempt <= o.Failures {
			return "", raftsched.RetryAfter(errors.New("again"), 0)
		}
		return result, nil
	})
	return w
}

func handle[In, Out any](w *raftsched.Worker, name string, function func(context.Context, execution, In) (Out, error)) {
	raftsched.Handle(w, name, func(ctx context.Context, e execution, payload In) (Out, error) {
		fmt.Println("begin", e.ID)
		return function(ctx, e, payload)
	})
}

func tour(ctx context.Context, client *raftsched.Client, namespace string) {
	with := func(more ...raftsched.Option) []raftsched.Option {
		return append(more, raftsched.Namespace(namespace), raftsched.Queue(queue))
	}
	sum := must(client.Create(ctx, "add", map[string]int{"a": 2, "b": 3}, with(raftsched.RequestID(namespace))...))
	fmt.Println("sum", must(raftsched.WaitResult[struct{ Sum int }](ctx, client, sum.Id)).Sum)
	again := must(client.Create(ctx, "add", map[string]int{"a": 2, "b": 3}, with(raftsched.RequestID(namespace))...))
	fmt.Println("same", again.Id == sum.Id)

	workflow := must(client.CreateWorkflow(ctx,
		raftsched.Step{Name: "first", Handler: "echo", Payload: "hi", Options: with()},
		raftsched.Step{Name: "second", Handler: "follow", Payload: "first", DependsOn: []string{"first"}, Options: with()},
	))
	fmt.Println("workflow", must(raftsched.WaitResult[string](ctx, client, workflow.JobIds[1])))

	failing := must(client.Create(ctx, "fail", "plain", with(raftsched.Retry(2, time.Millisecond))...))
	_, err := raftsched.WaitResult[string](ctx, client, failing.Id)
	fmt.Println("failed", errors.Is(err, raftsched.ErrJobFailed), must(client.Get(ctx, failing.Id)).LastRun.Attempt)

	hourly := must(client.Create(ctx, "echo", nil, with(raftsched.Every(time.Hour), raftsched.RunTimeout(time.Minute))...))
	fmt.Println("every", hourly.GetInterval().Every.Seconds, hourly.RunTimeout.Seconds)
	paused := must(pb.NewJobServiceClient(client).PauseJob(ctx, &pb.PauseJobRequest{Id: hourly.Id, Note: "holiday"}))
	fmt.Println("paused", paused.Job.PauseNote)
	fmt.Println("cancelled", must(client.Cancel(ctx, hourly.Id)).State == pb.JobState_JOB_STATE_CANCELLED)

	batch := &pb.BulkCreateJobsRequest{}
	for range 120 {
		create := &pb.CreateJobRequest{Job: &pb.Job{Namespace: namespace, Handler: "later"}}
		raftsched.At(time.Now().Add(time.Hour))(create)
		batch.Requests = append(batch.Requests, create)
	}
	must(pb.NewJobServiceClient(client).BulkCreateJobs(ctx, batch))
	count := 0
	for _, err := range client.Jobs(ctx, &pb.JobFilter{Namespace: namespace, Handler: "later"}) {
		check(err)
		count++
	}
	fmt.Println("listed", count)

	feed := must(pb.NewEventServiceClient(client).WatchEvents(ctx, &pb.WatchEventsRequest{}))
	fmt.Println("watched", must(feed.Recv()) != nil)
	must(client.Create(ctx, "no handler", nil))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	var typed *raftsched.Error
	if errors.As(err, &typed) {
		fmt.Println("error", string(typed.Reason), typed.Field)
	}
	if err != nil {
		log.Fatal(err)
	}
}
