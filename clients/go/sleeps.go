package raftsched

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A sleep is a wait for this signal, which nobody can send (J13). A step's pause appends "/" and the step's name.
	sleepSignal = "raftsched.sleep"
	// The longest sleep has 365.25 days.
	year = 8766 * time.Hour
)

func isSleepSignal(name string) bool {
	return name == sleepSignal || strings.HasPrefix(name, sleepSignal+"/")
}

// A SleepOption configures [Execution.Sleep] or [Execution.SleepUntil].
type SleepOption func(*pb.Sleep)

// SleepName names a sleep in the journal. A run that comes to a sleep of another name there fails with
// [ErrJournalMismatch], instead of taking one sleep for the other.
func SleepName(name string) SleepOption { return func(sleep *pb.Sleep) { sleep.Name = name } }

// Sleep returns [ErrSuspended] until the duration, of up to a year, has passed since the first run reached the call.
// It then returns nil. A sleeping execution uses no slot and no attempt. A duration of zero or less does not suspend.
//
// A sleep is a wait, so the code before it runs again; see [Execution.Wait]. It is refused during a step, and for a job
// with [AtMostOnce].
func (e *Execution) Sleep(ctx context.Context, duration time.Duration, options ...SleepOption) error {
	if duration > year {
		return Permanent(invalid("duration", "is %s, and a sleep may last at most a year", duration))
	}
	return e.sleep(ctx, duration, &pb.Sleep{Duration: durationOf(max(duration, 0))}, options)
}

// SleepUntil is like [Execution.Sleep], and ends at a time by the worker's clock. Later runs keep the first run's time.
func (e *Execution) SleepUntil(ctx context.Context, end time.Time, options ...SleepOption) error {
	duration := time.Until(end)
	if duration > year {
		return Permanent(invalid("end", "is %s, and a sleep may last at most a year", end.Format(time.RFC3339)))
	}
	return e.sleep(ctx, duration, &pb.Sleep{}, options)
}

func (e *Execution) sleep(ctx context.Context, duration time.Duration, sleep *pb.Sleep, options []SleepOption) error {
	for _, option := range options {
		option(sleep)
	}
	if sleep.Name != "" {
		if err := checkEntryName(sleep.Name); err != nil {
			return err
		}
	}
	id := waitID([]string{sleepSignal}, 0, false)
	return e.inFlow(id, func(c *call) error {
		if err := c.compare(func(time.Time) *mismatch { return c.checkSleep(sleep) }); err != nil {
			return err
		}
		if !isSettled(c.entry) {
			request := e.sleepRequest(sleepSignal, duration)
			request.Sleep = sleep
			if _, err := c.checkWait(ctx, request); err != nil {
				return err
			}
		}
		c.locked(func() { c.repeats[id]++ })
		return nil
	})
}

// checkSleep returns nil if a sleep may take its entry (J13). The caller holds the lock.
func (c *call) checkSleep(sleep *pb.Sleep) *mismatch {
	stored, displaced := c.entry.GetSleep(), c.displaced
	c.displaced = 0
	if stored != nil && (stored.Name != sleep.Name || (stored.Duration == nil) != (sleep.Duration == nil)) {
		position := c.journal.positions[c.id]
		left := c.journal.mismatch("has come to "+describeSleep(sleep), position, position)
		left.text += ", which is " + describeSleep(stored)
		return left
	}
	duration, storedDuration := sleep.Duration.AsDuration(), stored.GetDuration().AsDuration()
	if sleep.Name != "" || duration == storedDuration {
		return nil
	}
	if displaced > 0 && duration == displaced {
		earlier := c.id
		earlier.repeat--
		position := c.journal.positions[earlier]
		left := c.journal.mismatch("has come to "+describeSleep(sleep), position, position)
		left.text += ", which an inserted sleep has taken"
		return left
	}
	c.displaced = storedDuration
	return nil
}

func describeSleep(sleep *pb.Sleep) string {
	text := "a sleep"
	if sleep.Name != "" {
		text = fmt.Sprintf("the sleep %q", sleep.Name)
	}
	if sleep.Duration == nil {
		return text + " until a time"
	}
	return fmt.Sprintf("%s of %s", text, sleep.Duration.AsDuration())
}

func (e *Execution) sleepRequest(signal string, duration time.Duration) *pb.CheckWaitRequest {
	return &pb.CheckWaitRequest{ExecutionId: e.ID, Token: e.Token, Signal: signal, Timeout: durationOf(max(duration, 0))}
}
