package raftsched

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "raftsched/raftschedv1"
)

// A start claim is repeated after this long, so that the timeouts of its attempts stay short during an outage.
const claimTimeout = 10 * time.Second

// The cluster extends this time until the execution has ended.
const keepStartRecord = 10 * time.Second

const outcomeUnknownClass = "raftsched.OutcomeUnknown"

//lint:ignore ST1005 The text is a dead letter's error, and is the same in all SDKs.
var errHadBegun = Permanent(WithClass(errors.New("outcome unknown: this attempt had begun under an earlier lease, and its "+
	"task has AtMostOnce.\nThe work may be done, partly done or not done. Check that before a replay."), outcomeUnknownClass))

// errHandedBack returns a lease whose token stays listed in heartbeats, so that the cluster would not take it back.
var errHandedBack = WithClass(snooze(errors.New("the worker's session was not renewed in time"), 0), shutdownClass)

// startsOnce reports whether the lease is for a run that starts at most once, and has asked for its start claim.
func (l *lease) startsOnce() bool { return l.grace > 0 && l.stop != nil }

// claimStart claims the start of the attempt (rules W52 and W63). The handler may be called only if it returns nil.
func (s *session) claimStart(ctx context.Context, l *lease) error {
	err := s.requestClaim(ctx, l)
	if errors.Is(err, Reason("LEASE_OVER")) {
		s.locked(func() { s.abandon(l, ErrLeaseLost) })
	}
	if err != nil {
		return err
	}
	// The claim may have taken longer than the session was valid (rule W22).
	for !s.beginClaimed(ctx, l) {
		if sleep(ctx, checkInterval); ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

// requestClaim repeats the claim until the cluster grants or refuses it, or the lease is stopped.
func (s *session) requestClaim(ctx context.Context, l *lease) error {
	request := &pb.ClaimRequest{Namespace: l.Namespace, ExecutionId: l.ID, Token: l.Token, StartsAttempt: !l.hasTasksAtMostOnce()}
	if l.hasTasksAtMostOnce() {
		// The cluster would lease this attempt again, so the next worker must find a record of its start.
		request.Key, request.RecordsStart = fmt.Sprintf("%d/attempt/%d", l.ID, l.Attempt), true
		request.Keep = durationOf(keepStartRecord)
	}
	for pause := firstPause; ; pause = backOff(ctx, pause) {
		callCtx, cancel := context.WithTimeout(ctx, claimTimeout)
		claim, err := pb.NewDedupServiceClient(s.client).Claim(callCtx, request)
		cancel()
		var typed *Error
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err == nil && request.RecordsStart && claim.OwnerToken != l.Token:
			return errHadBegun
		case err == nil && request.StartsAttempt && !claim.Claimed:
			return errors.New("the cluster has not granted the start claim")
		case err == nil:
			return nil
		case !errors.As(err, &typed) || !typed.retryable():
			return fmt.Errorf("the start claim was refused: %w", err)
		}
	}
}

// beginClaimed reports whether the handler of a claimed lease may be called now, and records its start if so.
func (s *session) beginClaimed(ctx context.Context, l *lease) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil || l.timedOut() || !s.valid(uptime()) {
		return false
	}
	l.claiming, l.claimTime, l.began = false, time.Since(l.began), time.Now()
	return true
}

// withinGrace reports whether the lease is exempt from rule W20.
func (s *session) withinGrace(l *lease, now time.Duration) bool {
	return l.startsOnce() && now < s.renewedSent+l.grace-expiryMargin
}

// outlastsOutage reports whether the handler of a run that starts at most once still needs this session.
func (s *session) outlastsOutage(now time.Duration) bool {
	for _, l := range s.byID {
		if s.withinGrace(l, now) && !l.claiming && !l.ended {
			return true
		}
	}
	return false
}

// awaitsOnceOutcome reports whether the cluster has yet to confirm the outcome of a run that starts at most once.
func (s *session) awaitsOnceOutcome() bool {
	for _, l := range s.byID {
		if l.startsOnce() {
			return true
		}
	}
	return false
}

// lapse ends the leases that must not outlast a session that was not renewed in time (rules W20 and W53 to W55). It
// returns whether there were any.
func (s *session) lapse(now time.Duration) (ended bool) {
	listed := map[uint64]bool{}
	for _, l := range s.byID {
		if l.startsOnce() {
			listed[l.Token] = true
		}
	}
	for l := range s.overstaying {
		if l.startsOnce() && l.awaited {
			listed[l.Token] = true
		}
	}
	for _, l := range s.byID {
		switch {
		case l.ended, s.withinGrace(l, now), l.startsOnce() && l.interrupted:
			continue
		case !listed[l.Token]:
			s.abandon(l, ErrLeaseLost)
		case l.stop == nil:
			s.abandon(l, nil)
			s.release(l.Token, l.ID)
		case l.startsOnce() && !l.claiming:
			l.awaited = true
			s.stopAndReport(l, outcomeUnknownAfter(l.grace), now)
		default:
			s.stopAndReport(l, errHandedBack, now)
		}
		ended = true
	}
	s.waiting = nil
	return ended
}

// stopAndReport stops a handler as for a lost lease, which OnError does not see, and reports err as its outcome.
func (s *session) stopAndReport(l *lease, err error, now time.Duration) {
	l.stop(ErrLeaseLost)
	s.finish(l, encoded{}, err)
	l.failed, s.overstaying[l] = nil, now
}

func outcomeUnknownAfter(grace time.Duration) error {
	const text = "outcome unknown: the worker had no contact with the cluster for the grace time of %d ms, and stopped the handler"
	return Permanent(WithClass(fmt.Errorf(text, grace.Milliseconds()), outcomeUnknownClass))
}
