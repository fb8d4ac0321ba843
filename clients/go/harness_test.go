package raftsched

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"
)

var sample = NewTask[string, string]("sample", Queue("go-package"))

func harnessOf(function func(context.Context, *Execution, string) (string, error)) *Harness {
	h := &Harness{Worker: &Worker{}}
	sample.Handle(h.Worker, function)
	return h
}

func TestARetryFindsProgressAndDedupKeys(t *testing.T) {
	effects := 0
	h := harnessOf(func(ctx context.Context, e *Execution, step string) (string, error) {
		effect := must(Dedup(ctx, e, Key{}, func() (int, error) { effects++; return effects, nil }))
		select {
		case <-e.Draining():
			return "", errors.Join(e.Progress(7, 10, ""), Snooze(0))
		default:
		}
		if e.Attempt == 1 {
			return "", RetryAfter(io.EOF, time.Second)
		}
		return fmt.Sprintf("%d %s %d", effect, e.LastProgress, must(UpstreamResult[int](ctx, e, step))), nil
	})
	h.Upstreams = map[string]any{"a": 4, "b": 5}
	h.Drain()
	sample.Test(t.Context(), h, "b")
	equal(t, h.Failure().Snooze, true)
	equal(t, h.Progress().Total, 10)
	sample.Test(t.Context(), h, "b")
	equal(t, h.Failure().RetryAfterMs, 1000)
	equal(t, must(sample.Test(t.Context(), h, "b")), "1 7 5")
	sample.Test(t.Context(), h, "b")
	equal(t, effects, 2)
}

func TestAStepReturnsTheSameValueInEveryRun(t *testing.T) {
	effects := 0
	h := harnessOf(func(ctx context.Context, e *Execution, _ string) (string, error) {
		equal(t, must(RunStep(ctx, e, "text", func() (string, error) { effects++; return `"a"`, nil })), `"a"`)
		equal(t, must(RunStep(ctx, e, "bytes", func() ([]byte, error) { return []byte{255}, nil })), []byte{255})
		equal(t, must(RunStep(ctx, e, "any", func() (any, error) { return 1, nil })), any(1.0))
		return RunStep(ctx, e, "failing", func() (string, error) { effects += 10; return "", io.EOF })
	})
	sample.Test(t.Context(), h, "")
	sample.Test(t.Context(), h, "")
	equal(t, effects, 21)
}

func TestMiddlewareNestsAndSeesPanics(t *testing.T) {
	h := harnessOf(func(context.Context, *Execution, string) (string, error) { panic("no") })
	var calls []string
	for _, name := range []string{"outer", "inner"} {
		h.Worker.Middleware = append(h.Worker.Middleware, func(ctx context.Context, _ *Execution, next func(context.Context) error) error {
			calls = append(calls, name)
			return Permanent(next(ctx))
		})
	}
	h.Worker.OnError = func(context.Context, *Execution, error) { calls = append(calls, "hook") }
	sample.Test(t.Context(), h, "")
	equal(t, calls, []string{"outer", "inner", "hook"})
	equal(t, h.Failure().ErrorClass, "panic")
	equal(t, h.Failure().Permanent, true)
}

func TestTheHarnessRecordsJobsAndRefusesOtherCalls(t *testing.T) {
	h := harnessOf(func(ctx context.Context, e *Execution, _ string) (string, error) {
		must(e.Client().CreateMany(ctx, sample.Spec("a"), sample.Spec("b", Queue("other"))))
		must(e.Client().CreateWorkflow(ctx, sample.Step("step", "c")))
		_, err := e.Client().Cancel(ctx, must(sample.Create(ctx, e.Client(), "d")).Id)
		return "", err
	})
	_, err := sample.Test(t.Context(), h, "")
	equal(t, errors.Is(err, Reason("UNIMPLEMENTED")), true)
	var jobs []string
	for _, job := range h.Created() {
		jobs = append(jobs, job.Queue+"/"+string(job.Payload))
	}
	equal(t, jobs, []string{"go-package/a", "other/b", "go-package/c", "go-package/d"})
}

func TestASnoozeUsesUpAnAttemptThatStartsAtMostOnce(t *testing.T) {
	h := harnessOf(func(ctx context.Context, e *Execution, _ string) (string, error) {
		if e.Attempt == 1 {
			return "", Snooze(0)
		}
		return RunStep(ctx, e, "last", func() (string, error) { return "done", nil })
	})
	once := NewTask[string, string](sample.Name(), AtMostOnce())
	once.Test(t.Context(), h, "")
	h.Drain()
	equal(t, must(once.Test(t.Context(), h, "")), "done")
}
