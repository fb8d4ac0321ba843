package raftsched

import (
	"errors"
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

func TestRoutinePartsWaitForTheIntervalAndTheConfirm(t *testing.T) {
	s, st := connected(t, 3, 1)
	st.interval = 100 * time.Millisecond
	now := uptime()
	s.step(now)
	equal(t, sent(st)[0].GetCredit().Total, 3)
	s.onBatch(st, batchOf(&pb.JobKind{}, 1, 2, 3))
	s.onReturn(s.take(false), encoded{}, nil)
	s.onReturn(s.take(false), encoded{}, errors.New("declined"))
	s.step(now + st.interval/2)
	equal(t, len(sent(st)), 0)
	s.step(now + 2*st.interval)
	parts := sent(st)
	equal(t, parts[2].GetCredit().Total-uint64(parts[2].GetCredit().Prefetch), 5)

	s.onReturn(s.take(false), encoded{}, nil)
	equal(t, s.wakeAt >= now+3*st.interval, true)
	s.step(now + 4*st.interval)
	equal(t, len(sent(st)), 0)
	s.onConfirm(st, &pb.Confirm{Sequence: parts[0].GetAck().Sequence})
	s.onConfirm(st, &pb.Confirm{Sequence: parts[1].GetFail().Sequence})
	s.step(now + 4*st.interval)
	equal(t, sent(st)[0].GetAck().Leases[0].ExecutionIds, []uint64{3})
}

func TestAnIdleWorkerSleepsUntilItsNextHeartbeat(t *testing.T) {
	s, _ := connected(t, 4, 3)
	s.step(uptime() + time.Second)
	equal(t, s.wakeAt, s.lastHeartbeat.sent+s.heartbeatInterval)
}

func TestASlowHomeIsDroppedOnlyIfAnotherNodeIsMuchFaster(t *testing.T) {
	for renewalTime, dropped := range map[time.Duration]bool{time.Millisecond: true, time.Minute: false} {
		s, home := connected(t, 1, 2)
		s.onBatch(home, batchOf(&pb.JobKind{}, 1))
		s.onReturn(s.take(false), encoded{}, nil)
		now, other := uptime(), s.streams[1]
		s.step(now)
		s.step(now + probeAfter)
		s.onRenewed(other, sent(other)[0].GetHeartbeat().Sequence)
		s.renewalTime = renewalTime
		s.step(now + probeAfter + s.heartbeatInterval)
		equal(t, home.closing, dropped)
		equal(t, len(other.unconfirmed), 1)
	}
}

func TestAnIgnoredBatchStillUpdatesTheKinds(t *testing.T) {
	s, st := connected(t, 4, 1)
	s.onBatch(st, batchOf(&pb.JobKind{Handler: "replaced"}, 1))
	s.onBatch(st, batchOf(&pb.JobKind{Handler: "known"}, 1))
	batch := batchOf(&pb.JobKind{Handler: "new"}, 2, 3)
	batch.KnownKinds, batch.KindIndexes, batch.Tenants = 1, []uint32{1, 0}, []string{"a", "b"}
	s.onBatch(st, batch)
	equal(t, []string{s.byID[2].Handler, s.byID[3].Handler, s.byID[3].Tenant}, []string{"new", "known", "b"})
}

func TestANodeThatAsksForARetryIsNotTheHomeUntilItRenews(t *testing.T) {
	s, first := connected(t, 1, 2)
	s.onBatch(first, batchOf(&pb.JobKind{}, 1))
	s.onReturn(s.take(false), encoded{}, nil)
	s.step(uptime())
	s.onConfirm(first, &pb.Confirm{Sequence: sent(first)[0].GetAck().Sequence, Retry: true})
	s.step(uptime())
	parts := sent(first)
	equal(t, parts[1].GetCredit().Withdraw, true)
	equal(t, s.home() == first, false)
	s.onRenewed(first, parts[0].GetHeartbeat().Sequence)
	equal(t, s.home() == first, true)
}
