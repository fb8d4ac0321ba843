// Runs a part of the benchmark on asynq: "work SLOTS", "send" with the jobs as JSON on standard input, or "tick".
// The handler and the environment variables are those of handler.py.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/hibiken/asynq"
)

const retries, deadRetries = 2, 14

const ownDefaults = "defaults"

var errDead = errors.New("the endpoint is dead")

var redis = asynq.RedisClientOpt{Addr: os.Getenv("BENCH_ADDRESS")}

type job struct {
	Tag      string `json:"tag"`
	RunMs    int    `json:"run_ms"`
	Handler  string `json:"handler"`
	IsUrgent bool   `json:"is_urgent"`
}

func (j job) task() *asynq.Task {
	queue := "default"
	if j.IsUrgent {
		queue = "urgent"
	}
	if j.Handler == ownDefaults {
		return asynq.NewTask(j.Handler, must(json.Marshal(j)))
	}
	most := retries
	if j.Tag == "dead" {
		most = deadRetries
	}
	return asynq.NewTask(j.Handler, must(json.Marshal(j)), asynq.Queue(queue), asynq.MaxRetry(most))
}

func backoff(retried int, err error, task *asynq.Task) time.Duration {
	if task.Type() == ownDefaults {
		return asynq.DefaultRetryDelayFunc(retried, err, task)
	}
	if errors.Is(err, errDead) {
		return time.Second
	}
	return time.Second << retried
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func work(slots int) {
	events := must(os.OpenFile(os.Getenv("BENCH_EVENTS"), os.O_WRONLY|os.O_APPEND, 0))
	note := func(outcome, tag string, attempt int) {
		must(fmt.Fprintln(events, outcome, os.Getenv("BENCH_WORKER"), tag, attempt, float64(time.Now().UnixMicro())/1e6))
	}
	run := func(ctx context.Context, task *asynq.Task) error {
		var in job
		check(json.Unmarshal(task.Payload(), &in))
		retried, _ := asynq.GetRetryCount(ctx)
		note("started", in.Tag, retried+1)
		if in.Tag == "dead" {
			note("failed", in.Tag, retried+1)
			return errDead
		}
		if _, err := os.Stat(os.Getenv("BENCH_OUTAGE")); err == nil || os.Getenv("BENCH_BROKEN") != "" {
			note("failed", in.Tag, retried+1)
			return errors.New("no connection to the database")
		}
		time.Sleep(time.Duration(in.RunMs) * time.Millisecond)
		note("succeeded", in.Tag, retried+1)
		return nil
	}
	server := asynq.NewServer(redis, asynq.Config{
		Concurrency:    slots,
		Queues:         map[string]int{"urgent": 9, "default": 1},
		RetryDelayFunc: backoff,
		// The default of 5 s would lengthen the backoffs.
		DelayedTaskCheckInterval: time.Second,
		LogLevel:                 asynq.ErrorLevel,
	})
	check(server.Start(asynq.HandlerFunc(run)))
	note("ready", "-", 0)
	select {}
}

func main() {
	switch os.Args[1] {
	case "work":
		work(must(strconv.Atoi(os.Args[2])))
	case "send":
		var jobs []job
		check(json.NewDecoder(os.Stdin).Decode(&jobs))
		client := asynq.NewClient(redis)
		for _, one := range jobs {
			must(client.Enqueue(one.task()))
		}
	case "tick":
		scheduler := asynq.NewScheduler(redis, nil)
		must(scheduler.Register("@every 1s", job{Tag: "tick", RunMs: 1, Handler: "other"}.task()))
		check(scheduler.Run())
	}
}
