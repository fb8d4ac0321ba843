package raftsched

import (
	"slices"
	"time"
)

// isStalled returns the value of Heartbeat.IsStalled.
func (b *ackBuffer) isStalled(now time.Duration) bool {
	return b.oldestWaited >= stalledAfter || now < b.stalledUntil
}

// watchReports gives up the reports that do not get through although heartbeats do, as behind a wrong MTU (rule W60).
// It is called at each renewal, with the time for which the cluster has been in contact since the previous one.
func (s *session) watchReports(elapsed time.Duration) {
	lists := []*[]*report{&s.resends.reports, &s.unsent.reports}
	for _, st := range s.streams {
		for i := range st.unconfirmed {
			lists = append(lists, &st.unconfirmed[i].reports)
		}
	}
	var oldest *report
	for _, list := range lists {
		for _, r := range *list {
			if oldest == nil || r.made < oldest.made || r == s.oldest {
				oldest = r
			}
		}
	}
	if s.oldestWaited += elapsed; oldest == nil || oldest != s.oldest {
		s.oldest, s.oldestWaited = oldest, 0
	}
	if s.oldestWaited < stalledAfter {
		return
	}
	now := uptime()
	// Small reports may only be stuck behind large ones.
	isLarge := func(r *report) bool { return r.made <= now-stalledAfter && r.bytes() >= largeReportBytes }
	hasLarge := slices.ContainsFunc(lists, func(list *[]*report) bool { return slices.ContainsFunc(*list, isLarge) })
	var lost []*report
	for _, list := range lists {
		*list = slices.DeleteFunc(*list, func(r *report) bool {
			isLost := r.made <= now-stalledAfter && isLarge(r) == hasLarge && (r.ended.IsZero() || !r.lease.startsOnce())
			if isLost {
				lost = append(lost, r)
			}
			return isLost
		})
	}
	if len(lost) > 0 {
		s.Logger.Error("reports do not reach the cluster, though heartbeats do, and are given up", "count", len(lost))
		s.stalledUntil, s.oldestWaited = now+stalledShownFor, 0
		s.giveUp(slices.DeleteFunc(lost, func(r *report) bool { return r.ended.IsZero() }))
	}
}

// giveUp returns the leases of outcomes that have been removed from the ack buffer.
func (s *session) giveUp(outcomes []*report) {
	for _, q := range []*reportQueue{&s.resends, &s.unsent} {
		kept := q.reports
		*q = reportQueue{}
		for _, r := range kept {
			q.push(r)
		}
	}
	counts := map[uint64]int{}
	for _, r := range outcomes {
		counts[r.lease.Token]++
	}
	for _, r := range outcomes {
		l := r.lease
		if batch := s.batches[l.Token]; batch == nil || batch.held <= counts[l.Token] {
			s.forget(l)
			continue
		}
		// Heartbeats still list the token, so the cluster would not take the execution back.
		failure := failureOf(errHandedBack, s.client.config.tokens)
		failure.Token, failure.ExecutionId = l.Token, l.ID
		failure.StartedMs, failure.EndedMs = l.began.UnixMilli(), r.ended.UnixMilli()
		s.queueReport(&report{lease: l, ended: r.ended, failure: failure})
	}
}
