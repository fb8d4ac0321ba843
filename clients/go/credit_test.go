package raftsched

import (
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

func paceOf(handlers int, busy time.Duration, payloadBytes int) (p pace) {
	for range handlers {
		p.record(busy, payloadBytes)
	}
	return p
}

func TestOnlyManyShortHandlersCauseAPrefetch(t *testing.T) {
	for p, want := range map[pace]int{
		paceOf(5, time.Microsecond, 0):          0,
		paceOf(1000, time.Second, 0):            0,
		paceOf(1000, 10*time.Millisecond, 0):    40,
		paceOf(1000, time.Microsecond, 256<<10): 128,
		paceOf(1000, time.Microsecond, 0):       maxPrefetch,
	} {
		equal(t, p.prefetch(4), want)
	}
}

func TestAStalledWorkerWithdrawsCreditAndThenReleases(t *testing.T) {
	s := newSession(t.Context(), Worker{Concurrency: 1}, nil)
	st := &stream{queued: make(chan *pb.WorkerMessage, 9), renewed: true}
	s.streams, s.validUntil, s.running, s.pace = []*stream{st}, uptime()+time.Hour, 1, paceOf(1000, time.Microsecond, 0)
	s.flush()
	equal(t, (<-st.queued).GetCredit().Total, maxPrefetch)
	ids := []uint64{1, 2}
	s.onBatch(st, &pb.LeaseBatch{Token: 1, ExecutionIds: ids, JobIds: ids, ScheduledForMs: []int64{0, 0}, Kinds: []*pb.JobKind{{}}})
	for range 3 {
		s.checkPace()
	}
	s.flush()
	credit := (<-st.queued).GetCredit()
	equal(t, credit.Withdraw, true)
	equal(t, credit.Total, 2)
	equal(t, (<-st.queued).GetRelease().Leases[0].ExecutionIds, ids)
}

func TestAPrefetchedLeaseIsNotStartedLate(t *testing.T) {
	s := newSession(t.Context(), Worker{Concurrency: 1}, &Client{})
	s.validUntil, s.spare = uptime()+time.Hour, true // The test is the runner.
	ids, kinds := []uint64{1, 2}, []*pb.JobKind{{RunTimeoutMs: 10}}
	s.onBatch(&stream{}, &pb.LeaseBatch{Token: 1, ExecutionIds: ids, JobIds: ids, ScheduledForMs: []int64{0, 0}, Kinds: kinds})
	time.Sleep(2 * time.Millisecond)
	// The first lease had a free slot. Releasing it too could repeat forever.
	s.onReturn(s.take(false), encoded{}, nil)
	equal(t, s.take(false) == nil, true)
	equal(t, s.batches[1].released, []uint64{2})
}
