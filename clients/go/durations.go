package raftsched

import (
	"math"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
)

// roundedUp returns whole milliseconds, because a node refuses fractions of one, and nothing may end early.
// A negative duration stays as it is, to be refused.
func roundedUp(duration time.Duration) time.Duration {
	if duration < 0 {
		return duration
	}
	whole := duration.Truncate(time.Millisecond)
	if whole < duration && whole <= math.MaxInt64-time.Millisecond {
		return whole + time.Millisecond
	}
	return whole
}

// durationOf converts every duration for a node, except a schedule's interval, whose rounded ticks would drift.
func durationOf(duration time.Duration) *durationpb.Duration {
	return durationpb.New(roundedUp(duration))
}
