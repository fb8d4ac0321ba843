package raftsched

import (
	"context"
	"errors"
	"testing"
)

var refund = NewTask[string, string]("refund")

func TestAHarnessShowsTheNamedCleanups(t *testing.T) {
	h := harnessOf(func(ctx context.Context, e *Execution, order string) (string, error) {
		return "", errors.Join(
			e.OnCancel(ctx, "refund", refund.Spec(order)), e.Sleep(ctx, 1e9), e.OnCancel(ctx, "refund", JobSpec{}))
	})
	sample.Test(t.Context(), h, "order 7")
	equal(t, string(h.Cleanups()["refund"].Payload), "order 7")
	equal(t, h.Journal()[0].Handler, "refund")
	must(sample.Test(t.Context(), h, "order 7"))
	equal(t, len(h.Cleanups()), 0)
	equal(t, len(h.Journal()), 3)
}

func TestAnIgnoredErrorOfOnCancelEndsTheRun(t *testing.T) {
	for name, cleanup := range map[string]JobSpec{"": refund.Spec(""), "refund": refund.Spec("", RequestID("one"))} {
		h := harnessOf(func(ctx context.Context, e *Execution, _ string) (string, error) {
			e.OnCancel(ctx, name, cleanup)
			return RunStep(ctx, e, "charge", func() (string, error) { return "charged", nil })
		})
		sample.Test(t.Context(), h, "")
		equal(t, h.Failure().GetPermanent(), true)
		equal(t, len(h.Journal()), 0)
	}
}

func TestAHarnessRunsOneRoundAfterAnother(t *testing.T) {
	keys := map[string]bool{}
	h := harnessOf(func(ctx context.Context, e *Execution, cursor string) (string, error) {
		if cursor == "a" {
			equal(t, e.OnCancel(ctx, "refund", refund.Spec(cursor)), nil)
		}
		keys[e.IdempotencyKey()] = true
		cursor = must(RunStep(ctx, e, "fetch", func() (string, error) { keys[e.IdempotencyKey()] = true; return cursor + "+", nil }))
		if err := e.Sleep(ctx, 1e9); err != nil || len(cursor) == 4 {
			return cursor, err
		}
		return "", e.ContinueAsNew(ctx, sample.Spec(cursor))
	})
	for range 5 {
		_, err := sample.Test(t.Context(), h, "a")
		equal(t, errors.Is(err, ErrSuspended), true)
	}
	equal(t, must(sample.Test(t.Context(), h, "a")), "a+++")
	equal(t, []int{len(keys), len(h.Journal()), len(h.Cleanups())}, []int{6, 2, 1})
}

func TestTheTextOfARoundFollowsTheContentTypeOfItsJob(t *testing.T) {
	h := harnessOf(func(ctx context.Context, e *Execution, text string) (string, error) {
		if text == "first" {
			return "", e.ContinueAsNew(ctx, sample.Spec(`"quoted"`))
		}
		return text, nil
	})
	sentAsJSON := NewTask[any, string](sample.Name())
	first := "first"
	sentAsJSON.Test(t.Context(), h, &first)
	equal(t, must(sentAsJSON.Test(t.Context(), h, &first)), `"quoted"`)
}
