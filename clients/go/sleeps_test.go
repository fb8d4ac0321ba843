package raftsched

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

// sleeps returns the lengths of the sleeps and pauses in a journal.
func sleeps(entries []*pb.JournalEntry) (lengths []time.Duration) {
	for _, entry := range entries {
		if entry.Type == waitEntry {
			lengths = append(lengths, entry.Deadline.AsTime().Sub(entry.StartTime.AsTime()))
		}
	}
	return lengths
}

// resume runs the code again for as long as it is suspended.
func (d *deployments) resume(ctx context.Context, code func() error) error {
	for {
		if err := d.attempt(ctx, code); err != ErrSuspended {
			return err
		}
	}
}

func TestASleepFreesItsSlotAndDoesNotEndEarly(t *testing.T) {
	runs, end := 0, time.Now().Add(300*time.Millisecond)
	f := startFlow(t, func(ctx context.Context, f *liveFlow) error {
		runs++
		if err := cmp.Or(f.do("before", nil), f.Sleep(ctx, -time.Second), f.Sleep(ctx, 50*time.Millisecond), f.SleepUntil(ctx, end)); err != nil {
			return err
		}
		equal(t, time.Until(end) < time.Millisecond, true)
		return f.do("after", nil)
	})
	equal(t, f.succeedsWith("before", "after").Attempt, 1)
	equal(t, runs > 1, true)
}

func TestEverySleepHasAnEntryAndIsNoFailure(t *testing.T) {
	ctx, d := t.Context(), &deployments{}
	d.resume(ctx, func() error {
		return cmp.Or(d.Sleep(ctx, time.Hour), d.SleepUntil(ctx, time.Time{}), d.Sleep(ctx, 1), d.do("a", nil), Snooze(time.Minute))
	})
	equal(t, sleeps(d.Journal()), []time.Duration{time.Hour, 0, time.Millisecond})
	equal(t, []any{d.Failure().Snooze, d.Failure().RetryAfterMs, d.Attempt}, []any{true, int64(60_000), 1})
	err := d.attempt(ctx, func() error { return d.do("b", nil) })
	equal(t, strings.Contains(err.Error(), "entry 0, the sleep;"), true)
}

func TestAnInvalidSleepNamesItsField(t *testing.T) {
	ctx, d := t.Context(), &deployments{}
	for field, code := range map[string]func() error{
		"duration":     func() error { return d.Sleep(ctx, year+1) },
		"end":          func() error { return d.SleepUntil(ctx, time.Now().AddDate(500, 0, 0)) },
		"name":         func() error { _, err := WaitSignal[any](ctx, d.Execution, sleepSignal+"/a"); return err },
		"wait":         func() error { return d.step("a", func() error { return d.Sleep(ctx, 0) }) },
		"execution_id": func() error { d.grace = time.Hour; return d.Sleep(ctx, 0) },
	} {
		err := d.attempt(ctx, code)
		equal(t, []any{errors.Is(err, ErrInvalidField), as[*Error](err).Field, d.Failure().Permanent}, []any{true, field, true})
	}
}

func TestASleepDoesNotTakeAnothersEntry(t *testing.T) {
	ctx, d := t.Context(), &deployments{}
	days := func() error { return d.Sleep(ctx, 72*time.Hour) }
	for _, c := range []struct {
		changed func() error
		want    error
	}{
		{func() error { return d.Sleep(ctx, time.Hour) }, nil},
		{func() error { return cmp.Or(days(), days()) }, nil},
		{func() error { return d.Sleep(ctx, 72*time.Hour, SleepName("trial")) }, ErrJournalMismatch},
		{func() error { return d.SleepUntil(ctx, time.Now()) }, ErrJournalMismatch},
		{func() error { return cmp.Or(d.Sleep(ctx, time.Minute), days()) }, ErrJournalMismatch},
	} {
		equal(t, d.attempt(ctx, days), ErrSuspended)
		equal(t, errors.Is(d.resume(ctx, c.changed), c.want), true)
	}
}
