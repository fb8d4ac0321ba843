package raftsched

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

// A liveFlow runs one parent on a node. Its children return their payload, but the first one with "fail" fails.
type liveFlow struct {
	script
	t      *testing.T
	caller *Client
	child  Task[string, string]
	job    uint64
}

func startFlow(t *testing.T, code func(context.Context, *liveFlow) error) *liveFlow {
	queue, hasFailed := strings.ToLower(rand.Text()), false
	f := &liveFlow{t: t, caller: testClient(t), child: NewTask[string, string]("child", Queue(queue))}
	w, ended := &Worker{Config: f.caller.config, Queues: []string{queue}, Concurrency: 1}, make(chan error)
	f.child.Handle(w, func(_ context.Context, _ *Execution, payload string) (string, error) {
		if payload == "fail" && !hasFailed {
			hasFailed = true
			return "", Permanent(errDeclined)
		}
		if payload == "never" {
			return "", Snooze(time.Hour)
		}
		return payload, nil
	})
	Handle(w, "parent", func(ctx context.Context, e *Execution, _ any) (any, error) {
		f.Execution = e
		err := code(ctx, f)
		return f.effects, err
	})
	go func() { ended <- w.Run(t.Context()) }()
	t.Cleanup(func() { equal(t, <-ended, nil) })
	f.job = must(f.caller.Create(t.Context(), "parent", nil, Queue(queue), Retry(2, 100*time.Millisecond))).Id
	return f
}

func (f *liveFlow) spawn(payloads ...string) *Children[string] {
	return must(f.child.Spawn(f.ctx, f.Execution, payloads[0], payloads))
}

func (f *liveFlow) succeedsWith(effects ...string) *pb.Execution {
	f.t.Helper()
	equal(f.t, must(WaitResult[[]string](f.t.Context(), f.caller, f.job)), effects)
	return f.latest()
}

func (f *liveFlow) latest() *pb.Execution {
	request := &pb.GetExecutionRequest{Id: must(f.caller.Get(f.t.Context(), f.job)).LastExecutionId}
	return must(pb.NewExecutionServiceClient(f.caller).GetExecution(f.t.Context(), request)).Execution
}

func (f *liveFlow) replayAfter(class string) {
	f.t.Helper()
	f.replayFrom("", class)
}

func (f *liveFlow) replayFrom(entry, class string) {
	f.t.Helper()
	_, err := WaitResult[any](f.t.Context(), f.caller, f.job)
	equal(f.t, errors.Is(err, ErrJobFailed), true)
	letter := f.latest()
	equal(f.t, letter.ErrorClass, class)
	request := &pb.ReplayDeadLettersRequest{ExecutionIds: []uint64{letter.Id}, FromEntry: entry}
	must(pb.NewExecutionServiceClient(f.caller).ReplayDeadLetters(f.t.Context(), request))
}

func firstError(ctx context.Context, children *Children[string]) (err error) {
	for _, err = range children.Results(ctx) {
	}
	return err
}

func TestALaterRunCallsTheClusterOnlyToReadItsJournal(t *testing.T) {
	isLast := false
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		equal(t, as[codeError](f.do("card", Permanent(codeError{51}))).Code, 51)
		if isLast {
			f.client = must(NewClient(f.caller.config))
			equal(t, f.client.Close(), nil)
		}
		equal(t, must(f.Patched(ctx, "new")), true)
		children := f.spawn("a", "b")
		if err := f.Wait(ctx); err != nil {
			return err
		}
		equal(t, cmp.Or(firstError(ctx, children), children.Cancel(ctx)), nil)
		names := []string{"paid", "withdrawn"}
		_, _, err := WaitAny[int](ctx, f.Execution, names, WaitTimeout(0))
		equal(t, errors.Is(err, ErrWaitTimeout), true)
		f.step("remind", func() error { return f.caller.Signal(ctx, f.JobID, "withdrawn", 7) })
		name, value, err := WaitAny[int](ctx, f.Execution, names)
		equal(t, []any{name, value, err}, []any{"withdrawn", 7, nil})
		if isLast {
			return nil
		}
		isLast = true
		return RetryAfter(errors.New("again"), 0)
	}).succeedsWith("card", "remind")
}

func TestAReplayRepeatsAnUnhandledChild(t *testing.T) {
	f := startFlow(t, func(ctx context.Context, f *liveFlow) error {
		children := f.spawn("fail")
		if err := f.Wait(ctx); err != nil {
			return err
		}
		return cmp.Or(f.do("next", nil), firstError(ctx, children))
	})
	f.replayAfter("raftsched.ChildFailed")
	f.succeedsWith("next")
}

func TestAWaitMayAllowFailures(t *testing.T) {
	startFlow(t, func(ctx context.Context, f *liveFlow) error { f.spawn("fail"); return f.Wait(ctx, AllowFailures()) }).succeedsWith()
}

func TestResultsPreferAFailedChildToAnUnfinishedOne(t *testing.T) {
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		children := f.spawn("never", "fail")
		if err := f.Wait(ctx, FailFast(), AllowFailures()); err != nil {
			return err
		}
		equal(t, as[*ChildError](firstError(ctx, children)).Child.Position, 1)
		return children.Cancel(ctx)
	}).succeedsWith()
}

func TestAWaitNamesTheSameChildAfterACancel(t *testing.T) {
	runs := 0
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		children := f.spawn("never", "fail")
		err := f.Wait(ctx, FailFast())
		if err == ErrSuspended {
			return err
		}
		equal(t, as[*ChildError](err).Child.Position, 1)
		equal(t, as[*ChildError](firstError(ctx, children)).Child.Position, 1)
		if err := cmp.Or(children.Cancel(ctx), f.Wait(ctx)); err != nil || runs > 0 {
			return err
		}
		runs++
		return Snooze(0)
	}).succeedsWith()
}

func TestOnlyAReplayFromItsStepRepairsALostResult(t *testing.T) {
	f := startFlow(t, func(ctx context.Context, f *liveFlow) error {
		text, _ := RunStep(ctx, f.Execution, "large", func() (string, error) {
			if f.effects = append(f.effects, "large"); len(f.effects) > 1 {
				return "", nil
			}
			return strings.Repeat("a", maxStepBytes), nil
		})
		equal(t, text, "")
		return nil
	})
	f.replayFrom("large", "raftsched.ResultTooLarge")
	f.succeedsWith("large", "large")
}

func TestAnIgnoredErrorOfASpawnsSequenceEndsTheRun(t *testing.T) {
	list := failing(errDeclined)
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		if _, err := f.child.SpawnSeq(ctx, f.Execution, "", func(yield func(string, error) bool) { yield("a", list()) }); err != nil {
			f.do("fallback", nil)
		}
		return cmp.Or(f.Wait(ctx), f.do("next", nil))
	}).succeedsWith("next")
}
