package raftsched

import (
	"math"
	"time"

	pb "raftsched/raftschedv1"
)

// credit is an amount of unused credit. Of its total, slots have a free slot each, and the rest is prefetch.
type credit struct{ total, slots int }

// planCredit sets the credit that each stream should have. The home gets one execution for each free slot, plus the
// prefetch. While the home is quiet, each other stream gets one of the free slots, so that a lone job starts on the
// node that has created it (rule W46).
func (s *session) planCredit(home *stream, now time.Duration) {
	cover := (home.interval + 2*s.confirmTime) * 5 / 4
	prefetch, tolerated := s.stats.prefetch(max(0, s.Concurrency-s.longRunning), cover, s.shortestWait)
	if !home.takesReports() || len(s.resends.reports) > 0 {
		// Outcomes must not pile up faster than the cluster confirms them.
		prefetch = max(0, prefetch-len(s.unsent.reports)-len(s.resends.reports))
	}
	free, valid := s.Concurrency-s.running-len(s.waiting), s.valid(now)
	if s.draining || s.isFull() || now < s.awaitsUpgradeUntil {
		free, prefetch, tolerated = 0, 0, 0
	}
	unassigned := free + tolerated
	for _, st := range s.streams {
		if st.usable() {
			unassigned -= st.credit.total
		}
	}
	for _, st := range s.streams {
		st.planned = credit{}
		if st == home || !st.usable() || st.suspect {
			continue
		}
		keeps := st.credit.total == 1 && free+tolerated > 1
		gets := home.interval == 0 && free > 1 && valid
		if gets && st.credit.total == 0 {
			// A short job soon returns its slot, which saves withdrawing one from the home.
			if unassigned--; unassigned < 0 && now < st.lastBatch+checkInterval {
				s.wakeBy(st.lastBatch + checkInterval)
				continue
			}
		}
		if keeps || gets {
			st.planned = credit{1, 1}
			free--
		}
	}
	total := home.credit.total
	if total > free+tolerated || valid && total < free+prefetch {
		total = max(0, free+prefetch)
	}
	home.planned = credit{total, min(total, max(0, free))}
}

func (s *session) offeredSlots() uint32 {
	if s.draining {
		return 0
	}
	return uint32(min(s.Concurrency, math.MaxInt32))
}

func (st *stream) creditChanged() bool {
	return st.planned.total != st.credit.total || st.planned.slots > st.credit.slots
}

// addCredit sends the planned credit if it has changed, along with the worker's number of slots (rule W51).
func (st *stream) addCredit(slots uint32) {
	if st.creditChanged() {
		message := &pb.Credit{Total: uint64(st.received + st.planned.total), Withdraw: st.planned.total < st.credit.total}
		message.Slots = &slots
		message.Prefetch = uint32(st.planned.total - st.planned.slots)
		st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Credit{Credit: message}})
		st.credit = st.planned
	}
}

// useCredit counts executions that have arrived. They exceed the credit if a withdrawal came too late.
func (st *stream) useCredit(count int) {
	st.received += count
	st.credit = credit{max(0, st.credit.total-count), max(0, st.credit.slots-count)}
}
