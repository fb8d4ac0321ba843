// The interpreter of scripts in Go; flows.py describes it.
package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"raftsched"
)

var (
	errDeclined = errors.New("declined")
	errEnded    = errors.New("ended")

	questions atomic.Int64
	// waiting has the channel for each open question's answer, by the question's number.
	waiting sync.Map
)

type action struct {
	Do, Name, ID            string
	Names                   []string
	Body, Otherwise         []action
	Ms                      float64
	Tries                   int
	Fast, Allow, Any, Until bool
	Heeds                   bool
}

func (a action) duration() time.Duration { return time.Duration(a.Ms * float64(time.Millisecond)) }

// A run is one run of a script, or one of its parallel branches.
type run struct {
	e        *raftsched.Execution
	flow     string
	notes    []string
	children *raftsched.Children[[]string]
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	go readAnswers()
	w := &raftsched.Worker{Queues: []string{os.Getenv("QUEUE")}, Concurrency: 1000, Grace: 10 * time.Minute}
	raftsched.Handle(w, "scripted", interpret)
	if err := w.Run(ctx); err != nil {
		log.Fatal(err)
	}
}

func readAnswers() {
	lines := bufio.NewScanner(os.Stdin)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		number, text, _ := strings.Cut(lines.Text(), " ")
		answer, _ := waiting.LoadAndDelete(number)
		answer.(chan string) <- text
	}
}

func interpret(ctx context.Context, e *raftsched.Execution, flow string) ([]string, error) {
	r := run{e: e, flow: flow, notes: []string{}}
	var script []action
	text, err := r.answer("script")
	if err = cmp.Or(err, json.Unmarshal([]byte(text), &script)); err != nil {
		return nil, err
	}
	if err = r.run(ctx, script); err == errEnded {
		return raftsched.EndEarly(e, []string{"ended early"}), nil
	}
	return r.notes, err
}

func (r *run) answer(id string) (string, error) { return r.answerUnless(nil, id) }

func (r *run) answerUnless(stopped <-chan struct{}, id string) (string, error) {
	number, answered := fmt.Sprint(questions.Add(1)), make(chan string, 1)
	waiting.Store(number, answered)
	fmt.Println(number, r.flow, id, r.e.JobID, r.e.ID, r.e.IdempotencyKey())
	var answer string
	select {
	case answer = <-answered:
	case <-stopped:
		return "", context.Canceled
	}
	answer, awaitsDrain := strings.CutPrefix(answer, "drain ")
	if awaitsDrain {
		<-r.e.Draining()
	}
	switch answer {
	case "declined":
		return "", raftsched.WithClass(errDeclined, "app.Declined")
	case "down":
		return "", raftsched.RetryAfter(errors.New(answer), 0)
	case "snooze":
		return "", raftsched.Snooze(0)
	case "broken", "refused":
		return "", raftsched.Permanent(errors.New(answer))
	case "run key":
		return r.e.RunIdempotencyKey(), nil
	case "end":
		return "", errEnded
	case "huge":
		return strings.Repeat("x", 1<<20-1), nil
	case "large":
		return strings.Repeat("x", 1<<20-2), nil
	}
	return answer, nil
}

func (r *run) run(ctx context.Context, script []action) error {
	for _, a := range script {
		if err := r.act(ctx, a); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) note(note string, err error) error {
	if err == nil && note != "" {
		r.notes = append(r.notes, note)
	}
	return err
}

func (r *run) act(ctx context.Context, a action) (err error) {
	switch a.Do {
	case "ask":
		return r.note(r.answer(a.ID))
	case "step":
		return r.note(r.step(ctx, a))
	case "sleep":
		if a.Until {
			return r.e.SleepUntil(ctx, time.Now().Add(a.duration()), raftsched.SleepName(a.Name))
		}
		return r.e.Sleep(ctx, a.duration(), raftsched.SleepName(a.Name))
	case "dedup":
		_, err = raftsched.Dedup(ctx, r.e, raftsched.Key{}, func() (string, error) { return r.answer(a.ID) })
	case "send":
		var options []raftsched.Option
		if a.ID != "" {
			options = append(options, raftsched.RequestID(a.ID))
		}
		_, err = r.e.Client().Create(ctx, a.Name, nil, options...)
	case "spawn":
		task := raftsched.NewTask[string, []string](r.e.Handler, raftsched.Queue(r.e.Queue),
			raftsched.Retry(20, time.Second), raftsched.NonRetryable("app.Declined"))
		r.children, err = task.Spawn(ctx, r.e, a.Name, a.Names)
	case "wait":
		return r.note(r.wait(ctx, a))
	case "results":
		var all []string
		for notes, err := range r.children.Results(ctx) {
			if err != nil {
				return err
			}
			all = append(all, notes...)
		}
		r.notes = append(r.notes, all...)
	case "cancel":
		return r.children.Cancel(ctx)
	case "cleanup":
		var job raftsched.JobSpec
		if len(a.Names) > 0 {
			job = raftsched.NewTask[string, []string](r.e.Handler, raftsched.Queue(r.e.Queue)).Spec(a.Names[0])
		}
		if a.Ms > 0 {
			job.Options = append(job.Options, raftsched.After(a.duration()))
		}
		return r.e.OnCancel(ctx, a.Name, job)
	case "continue":
		return r.e.ContinueAsNew(ctx, raftsched.JobSpec{Handler: a.Name, Payload: a.ID})
	case "try":
		return r.try(ctx, a)
	case "undo":
		if err = r.run(ctx, a.Body); err != nil {
			return cmp.Or(r.run(ctx, a.Otherwise), err)
		}
	case "if":
		return r.branch(ctx, a, r.notes[len(r.notes)-1] == a.Name)
	case "patch":
		applies, err := r.e.Patched(ctx, a.Name)
		if err != nil {
			return err
		}
		return r.branch(ctx, a, applies)
	case "notice":
		<-r.e.Cancelled()
	case "watch":
		ended := make(chan error, 1)
		go func() { ended <- (&run{e: r.e, flow: r.flow}).run(ctx, a.Body) }()
		select {
		case err = <-ended:
		case <-ctx.Done():
			err = ctx.Err()
		}
	case "parallel":
		return r.inParallel(ctx, a.Body)
	case "collect":
		ended := make(chan []string)
		for _, one := range a.Body {
			go func() {
				branch := run{e: r.e, flow: r.flow}
				if err := branch.act(ctx, one); err != nil {
					branch.notes = []string{err.Error()}
				}
				ended <- branch.notes
			}()
		}
		for range a.Body {
			r.notes = append(r.notes, <-ended...)
		}
	case "race":
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		ended := make(chan error, len(a.Body))
		for _, one := range a.Body {
			go func() { ended <- (&run{e: r.e, flow: r.flow}).run(ctx, []action{one}) }()
		}
		for range a.Body {
			if err := <-ended; err != nil {
				return err
			}
		}
	}
	return err
}

func (r *run) step(ctx context.Context, a action) (string, error) {
	work := func() (string, error) {
		if err := (&run{e: r.e, flow: r.flow}).run(ctx, a.Body); err != nil {
			return "", err
		}
		if a.Heeds {
			return r.answerUnless(ctx.Done(), a.ID)
		}
		return r.answer(a.ID)
	}
	if a.Tries == 0 {
		return raftsched.RunStep(ctx, r.e, a.Name, work)
	}
	return raftsched.RunStepWithRetry(ctx, r.e, a.Name, work, raftsched.Retry(uint32(a.Tries), a.duration()))
}

func (r *run) branch(ctx context.Context, a action, holds bool) error {
	if holds {
		return r.run(ctx, a.Body)
	}
	return r.run(ctx, a.Otherwise)
}

func (r *run) wait(ctx context.Context, a action) (string, error) {
	var options []raftsched.WaitOption
	if a.Ms > 0 {
		options = append(options, raftsched.WaitTimeout(a.duration()))
	}
	if a.Fast {
		options = append(options, raftsched.FailFast())
	}
	if a.Allow {
		options = append(options, raftsched.AllowFailures())
	}
	switch len(a.Names) {
	case 0:
		return "", r.e.Wait(ctx, options...)
	case 1:
		return raftsched.WaitSignal[string](ctx, r.e, a.Names[0], options...)
	}
	name, value, err := raftsched.WaitAny[string](ctx, r.e, a.Names, options...)
	return name + "=" + value, err
}

func (r *run) try(ctx context.Context, a action) error {
	note := "caught"
	switch err := r.run(ctx, a.Body); {
	case errors.Is(err, errDeclined):
		note = "declined"
	case errors.Is(err, raftsched.ErrWaitTimeout):
		note = "timeout"
	case errors.As(err, new(*raftsched.ChildError)):
		note = "child failed"
	case err == nil || !a.Any:
		return err
	}
	r.notes = append(r.notes, note)
	return r.run(ctx, a.Otherwise)
}

func (r *run) inParallel(ctx context.Context, actions []action) error {
	branches, failures := make([]run, len(actions)), make([]error, len(actions))
	var group sync.WaitGroup
	for at, a := range actions {
		branches[at] = run{e: r.e, flow: r.flow}
		group.Go(func() { failures[at] = branches[at].act(ctx, a) })
	}
	group.Wait()
	for _, branch := range branches {
		r.notes = append(r.notes, branch.notes...)
	}
	return cmp.Or(failures...)
}
