package raftsched

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

// A script is one run of a test's handler. Its effects last over all runs.
type script struct {
	*Execution
	effects []string
}

func (s *script) step(name string, work func() error) error {
	_, err := RunStep(s.ctx, s.Execution, name, func() (any, error) { s.effects = append(s.effects, name); return nil, work() })
	return err
}

func (s *script) do(name string, err error) error { return s.step(name, func() error { return err }) }

// deployments runs each attempt of an execution with its own code.
type deployments struct {
	Harness
	script
	// lacksPolicy stands for a node that sends no retry policy with its leases.
	lacksPolicy bool
	log         strings.Builder
}

func (d *deployments) attempt(ctx context.Context, code func() error) error {
	d.Worker = &Worker{Logger: slog.New(slog.NewTextHandler(&d.log, nil))}
	Handle(d.Worker, sample.name, func(_ context.Context, e *Execution, _ string) (string, error) {
		if d.Execution = e; d.lacksPolicy {
			e.retry = nil
		}
		return "", code()
	})
	_, err := sample.Test(ctx, &d.Harness, "")
	return err
}

func TestAHandledErrorTimeoutOrPanicIsRemembered(t *testing.T) {
	d := &deployments{lacksPolicy: true}
	for range 2 {
		equal(t, d.attempt(t.Context(), func() error {
			equal(t, errors.Is(d.do("card", errDeclined), errDeclined), true)
			limited, cancel := context.WithTimeout(d.ctx, 0)
			defer cancel()
			_, err := RunStep(limited, d.Execution, "card", func() (int, error) { return 1, nil })
			equal(t, errors.Is(err, context.DeadlineExceeded), true)
			func() {
				defer func() { equal(t, recover() != nil, true) }()
				d.step("bank", func() error { panic("no") })
			}()
			return d.do("invoice", io.EOF)
		}).Error(), "EOF")
	}
	equal(t, d.effects, []string{"card", "bank", "invoice", "invoice"})
	equal(t, d.Journal()[1].Repeat, 1)
}

func TestAStepInsideAStepEndsTheRun(t *testing.T) {
	d := &deployments{}
	err := d.attempt(t.Context(), func() error { return d.step("outer", func() error { d.do("inner", nil); return nil }) })
	equal(t, []any{strings.Contains(err.Error(), `"inner" inside`), d.Failure().Permanent}, []any{true, true})
	equal(t, d.effects, []string{"outer"})
}

func TestLeavingTheJournalFailsBeforeAnyEffect(t *testing.T) {
	d := &deployments{}
	d.attempt(t.Context(), func() error { return cmp.Or(d.do("old", nil), io.EOF) })
	err := d.attempt(t.Context(), func() error { d.do("new", nil); d.do("next", nil); return nil })
	equal(t, []bool{errors.Is(err, ErrJournalMismatch), d.Failure().Permanent}, []bool{true, true})
	equal(t, d.effects, []string{"old"})
}

func TestAPatchAppliesOnlyAtTheEndAndOldCodeSnoozes(t *testing.T) {
	ctx, d := t.Context(), &deployments{}
	d.attempt(ctx, func() error { return cmp.Or(d.do("a", nil), io.EOF) })
	for range 2 {
		equal(t, d.attempt(ctx, func() error {
			equal(t, must(d.Patched(ctx, "early")), false)
			d.do("a", nil)
			equal(t, []bool{must(d.Patched(ctx, "early")), must(d.Patched(ctx, "late"))}, []bool{false, true})
			return cmp.Or(d.do("b", nil), io.EOF)
		}), io.EOF)
		equal(t, d.Attempt, 2)
	}
	d.attempt(ctx, func() error { return nil })
	equal(t, []any{d.Failure().Snooze, d.Failure().RetryAfterMs}, []any{true, int64(5000)})
	equal(t, d.attempt(ctx, func() error { EndEarly(d.Execution, ""); return nil }), nil)
}

func TestAStopIsNoFailureOfAStepAndBeginsNoOther(t *testing.T) {
	ctx, stop := context.WithCancelCause(t.Context())
	d := &deployments{}
	equal(t, d.attempt(ctx, func() error {
		d.step("card", func() error { stop(ErrCancelled); return ctx.Err() })
		d.do("invoice", nil)
		return nil
	}), ErrCancelled)
	equal(t, d.effects, []string{"card"})
	equal(t, d.Journal()[0].Outcome, entryPending)
}

func TestADrainFinishesTheStepsInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, proceed, ended := &deployments{}, make(chan struct{}), make(chan error, 2)
		d.attempt(t.Context(), func() error {
			d.step("first", func() error {
				d.Drain()
				go func() { ended <- d.step("outer", func() error { <-proceed; return nil }) }()
				synctest.Wait()
				return nil
			})
			go func() { ended <- d.do("next", nil) }()
			synctest.Wait()
			equal(t, len(ended), 0)
			close(proceed)
			equal(t, errors.Is(cmp.Or(<-ended, <-ended), ErrShutdown), true)
			return nil
		})
		equal(t, d.effects, []string{"first", "outer"})
		equal(t, []any{d.Failure().Snooze, d.Failure().ErrorClass}, []any{true, shutdownClass})
	})
}

func TestAJobWithoutAJournalAllocatesNothingForIt(t *testing.T) {
	empty := func(context.Context, *Execution, []byte) (encoded, error) { return encoded{}, nil }
	function, e := registration{function: empty}.within(nil), &Execution{}
	equal(t, testing.AllocsPerRun(100, func() { function(t.Context(), e, nil) }), 0)
	equal(t, e.flow.Load(), nil)
}
