package raftsched

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"
	"testing"
)

func TestConcurrentStepsKeepTheirOwnKeysThroughTheirTries(t *testing.T) {
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		var begun, ended sync.WaitGroup
		keys := make([][]string, 2)
		begun.Add(len(keys))
		for i, name := range []string{"charge", "refund"} {
			ended.Go(func() {
				arrive, work := sync.OnceFunc(begun.Done), failing(io.EOF)
				result, err := RunStep(ctx, f.Execution, name, func() (string, error) {
					arrive()
					begun.Wait()
					keys[i] = append(keys[i], f.IdempotencyKey())
					return Dedup(ctx, f.Execution, Key{}, func() (string, error) { return name, work() })
				})
				equal(t, []any{result, err}, []any{name, nil})
			})
		}
		begun.Wait()
		run := f.IdempotencyKey()
		ended.Wait()
		equal(t, keys, [][]string{{keys[0][0], keys[0][0]}, {keys[1][0], keys[1][0]}})
		equal(t, len(map[string]bool{keys[0][0]: true, keys[1][0]: true, run: true}), 3)
		equal(t, run, f.RunIdempotencyKey())
		return nil
	}).succeedsWith()
}

func TestAGoroutineOfUnknownStepGetsNoKey(t *testing.T) {
	d := &deployments{}
	for _, ask := range []func() error{
		func() error { d.IdempotencyKey(); return context.Cause(d.ctx) },
		func() error {
			_, err := Dedup(d.ctx, d.Execution, Key{}, func() (any, error) { return nil, io.EOF })
			return err
		},
	} {
		err := d.attempt(t.Context(), func() error {
			return cmp.Or(d.step("charge", func() error {
				asked := make(chan error)
				go func() { asked <- ask() }()
				equal(t, <-asked, errUnknownStep)
				return nil
			}), d.do("ship", nil))
		})
		equal(t, []bool{errors.Is(err, errUnknownStep), d.Failure().Permanent}, []bool{true, true})
	}
	equal(t, d.effects, []string{"charge", "charge"})
}
