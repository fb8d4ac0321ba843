package raftsched

import (
	"log/slog"
	"testing"
	"time"

	pb "raftsched/raftschedv1"
)

func statsOf(handlers int, busy time.Duration, payloadBytes int) handlerStats {
	stats := handlerStats{agedAt: uptime()}
	for range handlers {
		stats.record(busy, payloadBytes)
	}
	return stats
}

// connected returns a session whose home is its first stream. The test acts as its loop and as its runner.
func connected(t *testing.T, slots, nodes int) (*session, *stream) {
	settings := Worker{Concurrency: slots, Logger: slog.New(slog.DiscardHandler)}
	s := newSession(t.Context(), settings, &Client{config: Config{tokens: &tokenSource{}}})
	s.ttl, s.heartbeatInterval, s.startedAfter, s.shortestWait = time.Hour, time.Minute, time.Hour, longestWait
	s.validUntil, s.lastHeartbeat.sent, s.spare = uptime()+time.Hour, uptime(), true
	for range nodes {
		queued := make(chan *pb.WorkerMessage, 99)
		s.streams = append(s.streams, &stream{queued: queued, cancel: func(error) {}, renewed: true})
	}
	return s, s.streams[0]
}

func batchOf(kind *pb.JobKind, ids ...uint64) *pb.LeaseBatch {
	times := make([]int64, len(ids))
	return &pb.LeaseBatch{AllowsLargeSteps: true, Token: ids[0], ExecutionIds: ids, JobIds: ids, ScheduledForMs: times, Kinds: []*pb.JobKind{kind}}
}

// sent returns the parts of the stream's next exchange, or nil if there is none.
func sent(st *stream) []*pb.WorkerMessage {
	if len(st.queued) == 0 {
		return nil
	}
	return (<-st.queued).GetExchange().Messages
}

func TestThePrefetchCoversOneExchange(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		stats       handlerStats
		cover, wait time.Duration
		want        int
	}{
		{statsOf(5, time.Microsecond, 0), 0, time.Second, 4},
		{statsOf(1000, time.Second, 0), time.Second, time.Second, 0},
		{statsOf(1000, 10*ms, 0), 0, time.Second, 40},
		{statsOf(1000, time.Microsecond, 256<<10), 0, time.Second, 128},
		{statsOf(1000, time.Microsecond, 0), 0, time.Second, maxPrefetch},
		{statsOf(20, 200*ms, 0), 500 * ms, time.Second, 10},
		{statsOf(20, 200*ms, 0), 2 * time.Second, time.Second, 15},
		{statsOf(20, 200*ms, 0), 500 * ms, 100 * ms, 0},
	} {
		wanted, _ := c.stats.prefetch(4, c.cover, c.wait)
		equal(t, wanted, c.want)
	}
}

func TestAWorkerThatABusyNodeLeavesIdleKeepsItsPrefetch(t *testing.T) {
	for interval, want := range map[time.Duration]int{0: 4, 2 * time.Second: 4 + 15} {
		s, st := connected(t, 4, 1)
		s.stats, st.interval = statsOf(20, 200*time.Millisecond, 0), interval
		s.step(uptime() + 10*time.Second)
		equal(t, st.credit.total, want)
	}
}

func TestAStalledWorkerWithdrawsCreditAndThenReleases(t *testing.T) {
	s, st := connected(t, 1, 1)
	s.running, s.lastBegun, s.stats = 1, uptime(), statsOf(1000, time.Microsecond, 0)
	s.step(s.lastBegun)
	credit := sent(st)[0].GetCredit()
	equal(t, credit.Total, maxPrefetch)
	equal(t, credit.Prefetch, maxPrefetch)
	s.onBatch(st, batchOf(&pb.JobKind{}, 1, 2))
	s.step(s.lastBegun + minStall)
	parts := sent(st)
	equal(t, parts[0].GetCredit().Withdraw, true)
	equal(t, parts[0].GetCredit().Total, 2)
	equal(t, parts[1].GetRelease().Leases[0].ExecutionIds, []uint64{1, 2})
}

func TestAPrefetchedLeaseIsNotStartedLate(t *testing.T) {
	s, st := connected(t, 1, 1)
	s.onBatch(st, batchOf(&pb.JobKind{RunTimeoutMs: 10}, 1, 2))
	time.Sleep(2 * time.Millisecond)
	// The first lease had a free slot. Releasing it too could repeat forever.
	s.onReturn(s.take(false), encoded{}, nil)
	equal(t, s.take(false) == nil, true)
	equal(t, s.batches[1].released, []uint64{2})
}

func TestOnlyAQuietHomeLeavesASlotToEachOtherStream(t *testing.T) {
	for interval, want := range map[time.Duration][]int{0: {14, 1, 1}, time.Millisecond: {16, 0, 0}} {
		s, home := connected(t, 16, 3)
		home.interval = interval
		s.step(uptime() + time.Second)
		for i, st := range s.streams {
			equal(t, st.credit.total, want[i])
		}
	}
}
