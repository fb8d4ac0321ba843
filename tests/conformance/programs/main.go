// The suite's program in Go; __init__.py describes it.
package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"strings"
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
		result, err := raftsched.WaitResult[string](ctx, client, must(strconv.ParseUint(os.Args[2], 10, 64)))
		if errors.Is(err, raftsched.ErrResultRemoved) {
			result, err = "removed", nil
		}
		fmt.Println(must(result, err))
	case "list":
		for job, err := range must(raftsched.NewClient(raftsched.Config{})).Jobs(ctx, nil) {
			fmt.Println(must(job, err).Id)
		}
	case "calls":
		stop()
		calls(must(raftsched.NewClient(raftsched.Config{Timeout: must(time.ParseDuration(os.Args[2] + "ms"))})))
	case "fax":
		fax := raftsched.NewTask[string, any]("hold", raftsched.AtMostOnce(), raftsched.AtMostOnceGrace(10*time.Minute))
		fmt.Println(must(fax.Create(ctx, must(raftsched.NewClient(raftsched.Config{})), os.Args[3], raftsched.Queue(os.Args[2]), raftsched.FIFO())).Id)
	case "keys":
		keys(ctx, must(raftsched.NewClient(raftsched.Config{})), os.Args[2])
	case "schedules":
		schedules(ctx, must(raftsched.NewClient(raftsched.Config{})), os.Args[2], int64(must(strconv.Atoi(os.Args[3]))))
	case "tour":
		tour(ctx, must(raftsched.NewClient(raftsched.Config{})), os.Args[2])
	}
}

func worker() *raftsched.Worker {
	w := &raftsched.Worker{
		Queues:      []string{cmp.Or(os.Getenv("QUEUE"), queue)},
		Namespace:   os.Getenv("NAMESPACE"),
		Concurrency: must(strconv.Atoi(cmp.Or(os.Getenv("SLOTS"), "4"))),
		Grace:       must(time.ParseDuration(cmp.Or(os.Getenv("GRACE_MS"), "60000") + "ms")),
		StuckAfter:  must(time.ParseDuration(cmp.Or(os.Getenv("STUCK_AFTER_MS"), "0") + "ms")),
	}
	for name, kind := range kinds {
		kind.register(w, name)
	}
	registerUnruly(w)
	registerLimited(w)
	handle(w, "long", long)
	handle(w, "write", write)
	handle(w, "write.keep", write)
	flow.Handle(w, runFlow)
	handle(w, "echo", func(_ context.Context, _ execution, payload []byte) ([]byte, error) { return payload, nil })
	handle(w, "zeros", func(_ context.Context, _ execution, count int) ([]byte, error) { return make([]byte, count), nil })
	handle(w, "add", func(_ context.Context, _ execution, terms struct{ A, B int }) (map[string]int, error) {
		return map[string]int{"sum": terms.A + terms.B}, nil
	})
	handle(w, "describe", func(_ context.Context, e execution, _ struct{}) (string, error) {
		return fmt.Sprint(e.IdempotencyKey(), " ", e.Attempt, e.Token), nil
	})
	handle(w, "tenant", func(_ context.Context, e execution, _ struct{}) (string, error) { return e.Tenant, nil })
	handle(w, "need", func(context.Context, execution, struct{}) (any, error) {
		_, err := os.Stat(os.Getenv("NEEDS"))
		return nil, err
	})
	handle(w, "sleep", func(_ context.Context, _ execution, ms int) (struct{}, error) {
		time.Sleep(time.Duration(ms) * time.Millisecond)
		return struct{}{}, nil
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
		case "derived":
			return nil, &CardDeclined{PaymentError{}}
		case "url":
			return nil, errors.New("declined: postgres://shop:k3Jd8sPq@db/shop")
		case "leak":
			return nil, errors.New("declined: " + os.Getenv("RAFTSCHED_TOKEN"))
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

type PaymentError struct{}

func (PaymentError) Error() string { return "declined" }

type CardDeclined struct{ error }

func (e *CardDeclined) Unwrap() error { return e.error }

func registerUnruly(w *raftsched.Worker) {
	handle(w, "compute", func(_ context.Context, _ execution, ms int64) (any, error) {
		for began := time.Now(); time.Since(began).Milliseconds() < ms; {
		}
		return nil, nil
	})
	handle(w, "block", func(_ context.Context, _ execution, path string) (any, error) {
		for {
			if _, err := os.Stat(path); err == nil {
				return nil, nil
			}
			time.Sleep(20 * time.Millisecond)
		}
	})
	hang := func(context.Context, execution, struct{}) (any, error) { select {} }
	handle(w, "hang", hang)
	handle(w, "linger", func(_ context.Context, _ execution, path string) (any, error) {
		for _, err := os.Stat(path); err != nil; _, err = os.Stat(path) {
			time.Sleep(20 * time.Millisecond)
		}
		return nil, nil
	})
	handle(w, "consume", func(_ context.Context, _ execution, payload []byte) ([]byte, error) {
		defer clear(payload[:cap(payload)])
		return bytes.Clone(payload), nil
	})
	handle(w, "register", func(context.Context, execution, struct{}) (verdict string, _ error) {
		defer func() {
			if recover() != nil {
				verdict = "refused"
			}
		}()
		handle(w, "late", hang)
		return "accepted", nil
	})
}

type writing struct {
	Parts            []string
	Gate, Last, Then string
}

func write(_ context.Context, e execution, order writing) (any, error) {
	if e.Handler == "write.keep" {
		e.KeepSuccessOutput()
	}
	for _, part := range order.Parts {
		fmt.Fprint(e.Output(), part)
	}
	fmt.Println("wrote", e.ID)
	for _, err := os.Stat(order.Gate); order.Gate != "" && err != nil; _, err = os.Stat(order.Gate) {
		time.Sleep(20 * time.Millisecond)
	}
	fmt.Fprint(e.Output(), order.Last)
	return nil, map[string]error{"fail": errors.New("declined"), "snooze": raftsched.Snooze(time.Minute)}[order.Then]
}

type plan struct {
	Stops int
	Then  string
}

func long(ctx context.Context, e execution, p plan) (stops int, _ error) {
	if e.LastProgress != nil {
		check(json.Unmarshal(e.LastProgress, &stops))
	}
	if stops == p.Stops {
		return stops, nil
	}
	check(e.Progress(stops, 0, ""))
	<-e.Draining()
	fmt.Println("draining", e.ID)
	if p.Then != "yield" {
		<-ctx.Done()
		fmt.Println("stopped", e.ID, stopReasons[context.Cause(ctx)])
		time.Sleep(50 * time.Millisecond)
	}
	check(e.Progress(stops+1, 0, ""))
	return stops, map[string]error{
		"yield":  raftsched.Snooze(time.Millisecond),
		"raise":  raftsched.Permanent(errors.New("stopped")),
		"snooze": raftsched.Snooze(time.Minute),
	}[p.Then]
}

type action struct {
	Do     string   `json:"do"`
	Name   string   `json:"name"`
	Each   []action `json:"each,omitempty"`
	Job    uint64   `json:"job,string,omitempty"`
	Ms     int      `json:"ms,omitempty"`
	Pad    int      `json:"pad,omitempty"`
	Breaks bool     `json:"breaks,omitempty"`
	Fast   bool     `json:"fast,omitempty"`
	Catch  bool     `json:"catch,omitempty"`
}

type script struct {
	Script []action `json:"script"`
	Pad    string   `json:"pad"`
}

var flow = raftsched.NewTask[script, []string]("flow", raftsched.Queue(os.Getenv("QUEUE")))

type flowRun struct {
	notes    []string
	children *raftsched.Children[[]string]
}

func runFlow(ctx context.Context, e execution, s script) ([]string, error) {
	run := flowRun{notes: []string{}}
	for _, a := range s.Script {
		switch err := run.act(ctx, e, a); {
		case err == nil:
		case !a.Catch:
			return nil, err
		case errors.Is(err, raftsched.ErrWaitTimeout):
			run.note("timeout", nil)
		case errors.As(err, new(*raftsched.ChildError)):
			run.note("child failed", nil)
		default:
			run.note("caught", nil)
		}
	}
	return run.notes, nil
}

func (r *flowRun) note(value any, err error) error {
	if err == nil {
		r.notes = append(r.notes, fmt.Sprint(value))
	}
	return err
}

func (r *flowRun) act(ctx context.Context, e execution, a action) (err error) {
	var options []raftsched.WaitOption
	if a.Ms > 0 {
		options = append(options, raftsched.WaitTimeout(time.Duration(a.Ms)*time.Millisecond))
	}
	if a.Fast {
		options = append(options, raftsched.FailFast())
	}
	switch a.Do {
	case "note":
		r.note(a.Name, nil)
	case "fail":
		return raftsched.Permanent(errors.New("declined"))
	case "retry":
		if e.Attempt == 1 {
			return raftsched.RetryAfter(errors.New("again"), 0)
		}
	case "spawn":
		if r.children, err = flow.SpawnSeq(ctx, e, a.Name, a.scripts); err == nil {
			r.note(r.children.Len(), nil)
		}
	case "wait":
		return e.Wait(ctx, options...)
	case "signal":
		return r.note(raftsched.WaitSignal[string](ctx, e, a.Name, options...))
	case "results":
		for notes, err := range r.children.Results(ctx) {
			if err != nil {
				return err
			}
			r.notes = append(r.notes, notes...)
		}
	case "failed":
		for child, err := range r.children.Failed(ctx) {
			r.note(fmt.Sprint(must(child, err).Position, " ", child.Error), nil)
		}
	case "cancel":
		return r.children.Cancel(ctx)
	case "step":
		return r.note(raftsched.RunStep(ctx, e, a.Name, func() (string, error) {
			fmt.Println("effect", a.Name)
			_, err := runFlow(ctx, e, script{Script: a.Each})
			return a.Name, err
		}))
	case "send":
		return e.Client().Signal(ctx, a.Job, a.Name, a.Name+"!")
	case "drain":
		fmt.Println("effect drain")
		<-e.Draining()
	case "workflow":
		first := flow.Step("first", script{Script: a.Each[:1]})
		second := flow.Step("second", script{Script: a.Each[1:]}, "first").When(pb.DependencyRule_DEPENDENCY_RULE_ANY_FAILED)
		r.note(must(e.Client().CreateWorkflow(ctx, first, second)).JobIds[1], nil)
	case "upstreams":
		for _, upstream := range e.Upstreams {
			r.note(upstream.Node+" "+upstream.Error, nil)
		}
	}
	return err
}

func (a action) scripts(yield func(script, error) bool) {
	fmt.Println("effect", a.Name)
	for _, child := range a.Each {
		if !yield(script{[]action{child}, strings.Repeat("x", a.Pad)}, nil) {
			return
		}
	}
	if a.Breaks {
		yield(script{}, errors.New("the list has broken"))
	}
}

// kind converts between a notation N and a native type T.
type kind[N, T any] struct {
	native   func(N) T
	notation func(T) N
}

type noted[N any] struct {
	Key   string `json:"key,omitempty"`
	Value N      `json:"value"`
}

type record[Data any] struct {
	Name string `json:"name"`
	Data Data   `json:"data"`
}

var kinds = map[string]interface {
	register(w *raftsched.Worker, name string)
	call(client *raftsched.Client, line []byte) (any, error)
}{
	"text":  kind[string, string]{same[string], same[string]},
	"bytes": kind[string, []byte]{fromHex, hex.EncodeToString},
	"json":  kind[any, any]{same[any], same[any]},
	"record": kind[record[string], record[[]byte]]{
		func(r record[string]) record[[]byte] { return record[[]byte]{r.Name, fromHex(r.Data)} },
		func(r record[[]byte]) record[string] { return record[string]{r.Name, hex.EncodeToString(r.Data)} },
	},
}

func same[T any](value T) T { return value }

func fromHex(digits string) []byte { return must(hex.DecodeString(digits)) }

func (k kind[N, T]) register(w *raftsched.Worker, name string) {
	handle(w, "take."+name, func(_ context.Context, _ execution, value T) (noted[N], error) {
		return noted[N]{Value: k.notation(value)}, nil
	})
	handle(w, "give."+name, func(_ context.Context, _ execution, n noted[N]) (T, error) { return k.native(n.Value), nil })
	handle(w, "keep."+name, func(ctx context.Context, e execution, n noted[N]) (noted[N], error) {
		value, err := raftsched.Dedup(ctx, e, raftsched.Key{Name: n.Key}, func() (T, error) { return k.native(n.Value), nil })
		return noted[N]{Value: k.notation(value)}, err
	})
}

func (k kind[N, T]) call(client *raftsched.Client, line []byte) (any, error) {
	var call struct {
		Send, Queue, Read string
		Value             N
	}
	check(json.Unmarshal(line, &call))
	task := raftsched.NewTask[T, T](call.Send, raftsched.Queue(call.Queue))
	if call.Send != "" {
		job, err := task.Create(context.Background(), client, k.native(call.Value))
		return job.GetId(), err
	}
	value, err := task.Wait(context.Background(), client, must(strconv.ParseUint(call.Read, 10, 64)))
	return noted[N]{Value: k.notation(value)}, err
}

func calls(client *raftsched.Client) {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 8<<20)
	for lines.Scan() {
		var call struct{ Kind string }
		check(json.Unmarshal(lines.Bytes(), &call))
		var typed *raftsched.Error
		if result, err := kinds[call.Kind].call(client, lines.Bytes()); errors.As(err, &typed) {
			fmt.Println("error", string(typed.Reason), typed.Field)
		} else if err != nil {
			fmt.Println("error", err)
		} else {
			check(json.NewEncoder(os.Stdout).Encode(result))
		}
	}
	check(lines.Err())
}

func registerLimited(w *raftsched.Worker) {
	type order struct{ How string }
	limited := func(ctx context.Context, e execution, o order) (any, error) {
		fmt.Println("begin", e.ID)
		class := "app.PaymentError"
		switch o.How {
		case "succeed":
			return nil, nil
		case "snooze":
			return nil, raftsched.Snooze(0)
		case "hang":
			<-ctx.Done()
		case "linger":
			<-ctx.Done()
			time.Sleep(time.Second)
			fmt.Println("end", e.ID)
		case "wait":
			return raftsched.WaitSignal[any](ctx, e, "never")
		case "declined":
			class = "app.Declined"
		case "step":
			if e.Attempt > 1 {
				must(raftsched.RunStep(ctx, e, "a", func() (string, error) { return "", nil }))
			}
		}
		return nil, raftsched.RetryAfter(raftsched.WithClass(errors.New("declined"), class), 0)
	}
	for name, options := range map[string][]raftsched.Option{
		"limited":       {raftsched.Retry(2, time.Second), raftsched.NonRetryable("app.Declined")},
		"limited.once":  {raftsched.AtMostOnce()},
		"limited.timed": {raftsched.Retry(1, time.Second), raftsched.RunTimeout(300 * time.Millisecond)},
	} {
		raftsched.NewTask[order, any](name, options...).Handle(w, limited)
	}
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

func keys(ctx context.Context, client *raftsched.Client, namespace string) {
	hold := raftsched.NewTask[string, any]("hold", raftsched.Namespace(namespace), raftsched.Queue("keys")).
		WithKey(func(text string) string { return text[:1] })
	send := func(text string, options ...raftsched.Option) {
		job, merged, err := client.CreateOrMerge(ctx, hold.Spec(text, options...))
		fmt.Println(must(job, err).Id, merged)
	}
	send("a1", raftsched.After(time.Minute))
	send("a2", raftsched.After(time.Hour), raftsched.MaxDelay(time.Hour), raftsched.ConcurrencyKey("host", 1), raftsched.ConcurrencyRate(2.5))
	send("other", raftsched.JobKey("a"), raftsched.IfWaiting(pb.IfWaiting_IF_WAITING_KEEP))
	send("running", raftsched.IfRunning(pb.IfRunning_IF_RUNNING_SKIP))
	ids := must(client.CreateMany(ctx, hold.Spec("b1"), hold.Spec("c1"), hold.Spec("b2")))
	fmt.Println(ids[0], ids[1], ids[2])
	fmt.Println(must(hold.CancelByKey(ctx, client, "c", raftsched.Tenant("other"))))
	fmt.Println(must(hold.CancelByKey(ctx, client, "c")))
	send("empty", raftsched.JobKey(""))
}

func schedules(ctx context.Context, client *raftsched.Client, namespace string, start int64) {
	add := raftsched.NewTask[map[string]int, any]("add", raftsched.Namespace(namespace), raftsched.Queue(namespace))
	named := func(name string, timing raftsched.Option) raftsched.Schedule {
		return add.Recurring(name, map[string]int{"a": 2, "b": 3}, timing)
	}
	save := func(schedule raftsched.Schedule) {
		if next := must(client.Schedule(ctx, schedule)).NextRunTime; next != nil {
			fmt.Println(next.Seconds)
		} else {
			fmt.Println("none")
		}
	}
	fortnightly, yearly := raftsched.EveryDays(14, time.Unix(start, 0), "Europe/Berlin"), raftsched.Cron("@yearly", "")
	save(named("user-7/a", fortnightly))
	fmt.Println(must(add.ResumeSchedule(ctx, client, "user-7/a")), must(add.ResumeSchedule(ctx, client, "unknown")))
	save(named("user-7/a", fortnightly))
	fmt.Println(must(add.PauseSchedule(ctx, client, "user-7/a")))
	save(named("user-7/a", fortnightly).Paused(false))
	must(client.ScheduleMany(ctx, named("user-7/b", yearly), named("user-7/c", raftsched.Every(time.Hour)),
		named("user-70/a", fortnightly), named("now", raftsched.At(time.Now()))))
	var names []any
	for job, err := range add.Schedules(ctx, client, "user-7/") {
		names = append(names, must(job, err).GetName())
	}
	fmt.Println(names...)
	fmt.Println(must(add.Unschedule(ctx, client, "user-7/b")), must(add.Unschedule(ctx, client, "user-7/b")))
	fmt.Println(must(add.UnscheduleAll(ctx, client, "user-7/")))
	_, err := client.ScheduleMany(ctx, named("good", yearly), named("bad", raftsched.Cron("@yearly", "Mars")))
	fmt.Println("error", string(err.(*raftsched.Error).Reason), err.(*raftsched.Error).Field)
	must(add.UnscheduleAll(ctx, client, "user-7"))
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
