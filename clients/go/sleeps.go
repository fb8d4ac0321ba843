package raftsched

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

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

// Sleep returns [ErrSuspended] until the duration, of up to a year, has passed since the first run reached the call.
// It then returns nil. A sleeping execution uses no slot and no attempt. A duration of zero or less does not suspend.
//
// A sleep is a wait, so the code before it runs again; see [Execution.Wait]. It is refused during a step, and for a job
// with [AtMostOnce].
func (e *Execution) Sleep(ctx context.Context, duration time.Duration) error {
	if duration > year {
		return Permanent(invalid("duration", "is %s, and a sleep may last at most a year", duration))
	}
	return e.sleep(ctx, duration)
}

// SleepUntil is like [Execution.Sleep], and ends at a time by the worker's clock. Later runs keep the first run's time.
func (e *Execution) SleepUntil(ctx context.Context, end time.Time) error {
	duration := time.Until(end)
	if duration > year {
		return Permanent(invalid("end", "is %s, and a sleep may last at most a year", end.Format(time.RFC3339)))
	}
	return e.sleep(ctx, duration)
}

func (e *Execution) sleep(ctx context.Context, duration time.Duration) error {
	id := waitID([]string{sleepSignal}, 0, false)
	return e.inFlow(id, func(c *call) error {
		if !isSettled(c.entry) {
			if _, err := c.checkWait(ctx, e.sleepRequest(sleepSignal, duration)); err != nil {
				return err
			}
		}
		c.locked(func() { c.repeats[id]++ })
		return nil
	})
}

func (e *Execution) sleepRequest(signal string, duration time.Duration) *pb.CheckWaitRequest {
	// The cluster counts in milliseconds, and a sleep must not end early.
	timeout := (max(duration, 0) + time.Millisecond - 1).Truncate(time.Millisecond)
	return &pb.CheckWaitRequest{ExecutionId: e.ID, Token: e.Token, Signal: signal, Timeout: durationpb.New(timeout)}
}
