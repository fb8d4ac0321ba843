package raftsched

import (
	"math"
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

func TestDurationsAreRoundedUp(t *testing.T) {
	const length, whole = time.Minute + time.Microsecond, time.Minute + time.Millisecond
	wait, create, failure := &pb.CheckWaitRequest{}, &pb.CreateJobRequest{Job: &pb.Job{}}, &pb.Failure{}
	WaitTimeout(length)(wait)
	After(length)(create)
	RetryAfter(ErrSuspended, length).(*annotated).apply(failure)
	equal(t, wait.Timeout.AsDuration(), whole)
	equal(t, create.Job.GetDelay().AsDuration(), whole)
	equal(t, failure.RetryAfterMs, whole.Milliseconds())
	equal(t, roundedUp(whole), whole)
	equal(t, roundedUp(math.MaxInt64) > year, true)
}
