package raftsched

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc/codes"

	pb "raftsched/raftschedv1"
)

const (
	maxEntryName   = 150
	maxPageEntries = 1000
	// For this long after a patch, a worker that does not know the patch leaves the execution to other workers.
	rolloutTime   = time.Hour
	rolloutSnooze = 5 * time.Second
)

// ErrJournalMismatch means that a run has skipped a step, spawn or wait of the earlier runs. The
// worker reports it whatever the handler returns. See [EndEarly] and [Execution.Patched].
var ErrJournalMismatch = WithClass(errors.New("the run has left its journal"), "raftsched.JournalMismatch")

// flow holds the state of one run's steps, spawns, waits, cancels, cleanups and patches; see docs/journal-protocol.md.
// The first such call allocates it.
type flow struct {
	e       *Execution
	reading sync.Once
	// patching guards patches, which holds this run's answers. It is held while the cluster decides.
	patching sync.Mutex
	patches  map[string]bool
	// hasProgressed means that the run has made a call at which the cluster resets the execution's attempts.
	hasProgressed atomic.Bool

	// mu guards the remaining fields. It is never held during a call to the cluster.
	mu       sync.Mutex
	journal  journal
	failures runFailures
	latest   latestFailures
	// hasCallSnoozed means that a step or a spawn has returned a snooze.
	hasCallSnoozed bool
	// used holds the spawns and steps that are in progress or have succeeded.
	used map[callID]bool
	// repeats counts the cleanups, the waits that have had an outcome, and the steps whose errors are in the journal. As
	// in used, the keys have no repeat.
	repeats map[callID]uint32
	// active counts the calls in progress. A wait or a cleanup overlaps with no other, and no spawn begins during a step.
	active map[pb.JournalEntryType]int
	// begun counts the steps and spawns that have begun.
	begun uint32
	// working counts the steps between their claims and their completions, and workingBeforeDrain those of them that
	// began before the worker's drain.
	working, workingBeforeDrain int
	// stopping is the cause of a cancel that has come during those steps. The handler's context ends after them (J21).
	stopping error
	// pausing is the step that is between two tries, and whose sleep may suspend the execution. No call begins meanwhile.
	pausing *call
	// steps holds the steps in progress. performing has the keys of those whose functions run, by their goroutines' ids.
	// An empty key stands for the run's.
	steps      map[*call]bool
	performing map[string]string
	order      stepOrder
	// hasNewError means that a concurrent step has returned an error, and that the handler's own goroutine has made no
	// new call since. beside counts the steps with isBeside. A concurrent step that begins with an entry before the
	// position overtaken gets no further try (J19).
	hasNewError       bool
	beside, overtaken int
	// held counts the calls that wait to begin. idle calls leavePauses, and is nil before the first pause in place.
	held       int
	idle       *time.Timer
	hasClaimed bool
	// next is set by a step's success, and unsent from the start of an unclaimed try until its claim or completion (J23).
	next   nextClaim
	unsent *unsentClaim
	// displaced is the duration of the entry that the latest sleep has taken, if an inserted sleep may have done so (J13).
	displaced time.Duration
	// changed is signalled when a step returns, when working decreases, and when pausing is cleared.
	changed sync.Cond
	// The next wait for children covers the spawns with afterSpawn < number <= throughSpawn.
	afterSpawn, throughSpawn uint32
	// ended is the error that has ended the run. Further calls return it, and the worker reports it. It is set once.
	ended error
	// over is closed when ended is set.
	over chan struct{}
	// returned is closed when the handler has returned. Goroutines that it has started may still be running.
	returned  chan struct{}
	endsEarly bool
}

// A call is a step, spawn, wait, cancel or cleanup in progress.
type call struct {
	*flow
	id callID
	// entry is what the earlier runs have recorded for the call, or nil.
	entry *pb.JournalEntry
	// number is flow.begun just after the call's start. overlaps means that a step or spawn was in progress then.
	number   uint32
	overlaps bool
	// isLastTry means that the step has failed, and its retry policy allows no further try. isExhausted
	// means that its error is of a kind that the policy retries.
	isLastTry, isExhausted bool
	// hasFailed means that the step returns an error of its own. isBeside means that another step has done so during this
	// one.
	hasFailed, isBeside bool
	// givesUp means that a later run has come to the step too late: a further try could overtake a compensation (J19).
	givesUp bool
	// pauseEnd is the end of the step's pause in place, if a later run could continue that. Closing wake ends the pause.
	pauseEnd time.Time
	wake     chan struct{}
	// isUnclaimed means that the step's current try has begun without a claim (J23).
	isUnclaimed bool
	// turn is the place of a concurrent step's outcome in the order, or nil.
	turn *turn
}

func (e *Execution) ensureFlow() *flow {
	if e.flow.Load() == nil {
		f := &flow{
			e: e, patches: map[string]bool{}, used: map[callID]bool{}, repeats: map[callID]uint32{},
			active: map[pb.JournalEntryType]int{}, latest: latestFailures{}, over: make(chan struct{}),
			returned: make(chan struct{}), steps: map[*call]bool{}, performing: map[string]string{},
		}
		f.changed.L = &f.mu
		e.flow.CompareAndSwap(nil, f)
	}
	return e.flow.Load()
}

func (f *flow) locked(action func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	action()
}

// end ends the run, unless it has ended already. It returns the error that the worker will report.
func (f *flow) end(err error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.endLocked(err)
}

func (f *flow) endLocked(err error) error {
	if f.ended == nil {
		f.ended = err
		close(f.over)
		f.changed.Broadcast()
	}
	return f.ended
}

// endedBy returns the error that has ended the run, or nil.
func (e *Execution) endedBy() (err error) {
	if f := e.flow.Load(); f != nil {
		f.locked(func() { err = f.ended })
	}
	return err
}

// stoppedBy returns the cause for which the worker has stopped the handler, or nil.
func (e *Execution) stoppedBy() error {
	// A connection can notice the deadline before the context does.
	if deadline, bounded := e.ctx.Deadline(); bounded && !time.Now().Before(deadline) {
		<-e.ctx.Done()
	}
	return cmp.Or(e.heldStop(), context.Cause(e.ctx))
}

// Journal yields an execution's steps, spawns, waits, cancels, cleanups and patches in order, with their outcomes. An
// error ends the sequence.
func (c *Client) Journal(ctx context.Context, executionID uint64) iter.Seq2[*pb.JournalEntry, error] {
	return c.journal(ctx, executionID, 0)
}

func (c *Client) journal(ctx context.Context, executionID, leaseToken uint64) iter.Seq2[*pb.JournalEntry, error] {
	return paged(func(token string) ([]*pb.JournalEntry, string, error) {
		page, err := pb.NewChildServiceClient(c).GetJournal(ctx, &pb.GetJournalRequest{
			ExecutionId: executionID, Token: leaseToken, PageSize: maxPageEntries, PageToken: token,
		})
		return page.GetEntries(), page.GetNextPageToken(), err
	})
}

// read fetches the journal at the run's first call. It returns an error if the run has ended.
func (f *flow) read() error {
	e := f.e
	f.reading.Do(func() {
		if !e.hasEntries {
			return
		}
		var entries []*pb.JournalEntry
		// What a handler does after a cancel is compared too.
		for entry, err := range e.client.journal(context.WithoutCancel(e.ctx), e.ID, e.Token) {
			if err != nil {
				f.end(err)
				return
			}
			entries = append(entries, entry)
		}
		f.locked(func() { f.journal, f.order = newJournal(entries), newStepOrder(entries) })
	})
	return e.endedBy()
}

// amend sends AmendJournal. An error ends the run.
func (f *flow) amend(ctx context.Context, request *pb.AmendJournalRequest) (*pb.AmendJournalResponse, error) {
	request.ExecutionId, request.Token = f.e.ID, f.e.Token
	f.forgetNextClaim()
	response, err := pb.NewChildServiceClient(f.e.client).AmendJournal(ctx, request)
	if err != nil {
		return nil, f.end(permanentIfRefused(err))
	}
	return response, nil
}

// inFlow runs the body of a call, unless the run's other calls or its journal forbid it. The body answers from the
// call's entry if that is settled, and otherwise asks the cluster.
func (e *Execution) inFlow(id callID, body func(*call) error) error {
	f, succeeded := e.ensureFlow(), false
	if err := f.read(); err != nil {
		return err
	}
	c, err := f.begin(id)
	if err != nil {
		return cmp.Or(e.endedBy(), Permanent(err))
	}
	defer f.locked(func() {
		c.endPause()
		f.active[id.entryType]--
		if f.idle != nil {
			f.idle.Reset(idleTime)
		}
		if id.entryType == stepEntry {
			c.leaveStep()
		}
		if !succeeded {
			delete(f.used, id)
		}
	})
	if !isSettled(c.entry) && id != nextRound {
		if err := f.compareSend(c.id); err != nil {
			return err
		}
	}
	err = body(c)
	succeeded = err == nil
	if succeeded && !isSettled(c.entry) {
		f.hasProgressed.Store(true)
	}
	if err != nil && e.isSnooze(err) {
		f.locked(func() { f.hasCallSnoozed = true })
	}
	return err
}

func (f *flow) begin(id callID) (*call, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	// A call from inside another is refused below, and must not wait for its caller.
	isInner := f.hasStepOrSpawn() && isInside((*call).perform, (*call).upload)
	if !isInner && f.mustWait(id) {
		stop := context.AfterFunc(f.e.ctx, func() { f.locked(f.changed.Broadcast) })
		defer stop()
		defer time.AfterFunc(longHold, func() { f.logHeld(id) }).Stop()
		f.held++
		defer func() { f.held-- }()
		for f.mustWait(id) {
			if cause := context.Cause(f.e.ctx); cause != nil {
				return nil, f.endLocked(cause)
			}
			f.changed.Wait()
		}
	}
	switch entryType := id.entryType; {
	case f.ended != nil:
		return nil, f.ended
	case f.hasReturned():
		return nil, errAbandoned
	case entryType == stepEntry && isInner:
		return nil, f.endLocked(Permanent(fmt.Errorf("the handler cannot call the step %q inside another step or a spawn, "+
			"because a later run could skip it unnoticed: call it from the handler itself", id.name)))
	case f.active[cleanupEntry] > 0 || entryType == cleanupEntry && f.hasStepOrSpawn():
		// A later run could come to the calls in another order.
		return nil, f.endLocked(Permanent(invalid("OnCancel", "must not overlap with another call; name the cleanups of "+
			"concurrent steps before those begin")))
	case id == nextRound && (f.hasStepOrSpawn() || f.active[waitEntry] > 0):
		return nil, invalid("ContinueAsNew", "must not overlap with a step, a spawn or a wait")
	case entryType != stepEntry && f.active[stepEntry] > 0:
		return nil, invalid(entryNames[entryType], "is not allowed during a step, because later runs skip the step")
	case f.active[waitEntry] > 0 || entryType == waitEntry && f.active[spawnEntry] > 0:
		return nil, invalid("wait", "must not overlap with a spawn, a step or another wait")
	case f.used[id] && entryType == spawnEntry:
		return nil, invalid("key", "%q is used twice; a key stands for one list of children, so give each spawn its own", id.name)
	case f.used[id]:
		return nil, invalid("name", "%q is used twice; a name stands for one result, so give each step its own", id.name)
	}
	if id.entryType == stepEntry || id.entryType == spawnEntry {
		f.used[id] = true
		f.begun++
	}
	if id.entryType != stepEntry {
		f.next = nextClaim{}
	}
	first := id
	id.repeat = f.repeats[first]
	// This run does not make the calls that got these failures (J1).
	for f.active[spawnEntry] == 0 && f.journal.isInSettledCall(id) {
		id.repeat++
		f.repeats[first]++
	}
	c := &call{flow: f, id: id, entry: f.journal.reach(id), number: f.begun, overlaps: f.hasStepOrSpawn()}
	if id.entryType == stepEntry {
		f.steps[c], c.givesUp = true, c.entry.GetConcurrent() && f.journal.positions[id] < f.overtaken
		if pausedError(c.entry) != nil && !c.hasOverlapped() {
			f.pausing = c
		}
	}
	f.active[id.entryType]++
	f.failures.calls++
	if !c.entry.GetConcurrent() {
		f.failures.lastNewCall = f.failures.calls
	}
	return c, nil
}

// mustWait reports whether a call cannot begin yet. The caller holds the lock.
func (f *flow) mustWait(id callID) bool {
	if f.ended != nil || f.pausing != nil {
		return f.ended == nil
	}
	id.repeat = f.repeats[id]
	// Steps that only await their turns must not make a wait or a spawn overlap with them.
	return f.followsOtherSteps(id) || id.entryType != stepEntry && f.order.waiting > 0 && f.order.waiting == len(f.steps)
}

// hasStepOrSpawn reports whether one is in progress. The caller holds the lock.
func (f *flow) hasStepOrSpawn() bool { return f.active[stepEntry]+f.active[spawnEntry] > 0 }

// isConcurrent reports whether another step or spawn has overlapped with this one so far, in any run.
func (c *call) isConcurrent() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hasOverlapped()
}

// hasOverlapped is isConcurrent for a caller that holds the lock.
func (c *call) hasOverlapped() bool {
	return c.overlaps || c.begun != c.number || c.entry.GetConcurrent()
}

func (f *flow) compareSend(id callID) error {
	return f.compare(func(since time.Time) *mismatch {
		if left := f.journal.checkSend(id); left != nil {
			return left
		}
		return f.journal.checkPatches(id, since)
	})
}

// compare applies J7 to the result of a check, which it calls under the lock. A patch after since is recent.
func (f *flow) compare(check func(since time.Time) *mismatch) error {
	since := time.Now().Add(-rolloutTime)
	var left *mismatch
	f.locked(func() { left = check(since) })
	if left == nil {
		return nil
	}
	err := fmt.Errorf("%w: %s; read changing values in a step, guard new code with Patched, or return with EndEarly",
		ErrJournalMismatch, left.text)
	if left.patchedAt.After(since) {
		return f.end(WithClass(snooze(err, rolloutSnooze), "raftsched.UnknownPatch"))
	}
	return f.end(Permanent(err))
}

// clusterError prepares the error of a call to the cluster for the handler. A call without an answer ends the run,
// because it may have taken effect, and the next run would not get the same error.
func (f *flow) clusterError(err error) error {
	var typed *Error
	if errors.As(err, &typed) && (typed.retryable() || typed.Code == codes.Canceled) {
		return f.end(err)
	}
	return permanentIfRefused(err)
}

// permanentIfRefused makes an error permanent if the next attempt would get it too.
func permanentIfRefused(err error) error {
	var typed *Error
	if !errors.As(err, &typed) || typed.retryable() || typed.Reason == "LEASE_OVER" || typed.Reason == "NODE_TOO_OLD" {
		return err
	}
	if typed.Code == codes.InvalidArgument || typed.Code == codes.FailedPrecondition {
		return Permanent(err)
	}
	return err
}

// Patched reports whether the execution takes the new branch of a change to the handler's code. It is false for an
// execution that has passed this point with the old code, and true for all others. Every run gets the same answer.
func (e *Execution) Patched(ctx context.Context, name string) (applies bool, err error) {
	f, id := e.ensureFlow(), callID{entryType: patchEntry, name: name}
	if err := cmp.Or(f.read(), checkEntryName(name)); err != nil {
		return false, err
	}
	f.patching.Lock()
	defer f.patching.Unlock()
	applies, decided := f.patches[name]
	concurrent := false
	if !decided {
		f.locked(func() {
			applies, concurrent = f.journal.reach(id) != nil, f.hasStepOrSpawn()
			decided = applies || f.journal.hasEntriesAhead(concurrent)
		})
	}
	if !decided {
		if err := f.compareSend(id); err != nil {
			return false, err
		}
		response, err := f.amend(ctx, &pb.AmendJournalRequest{Patch: name, Concurrent: concurrent})
		if err != nil {
			return false, err
		}
		applies = response.Patched
	}
	f.patches[name] = applies
	return applies, nil
}

// EndEarly declares that the handler returns on purpose before the end of its journal. It returns its argument:
//
//	return raftsched.EndEarly(e, "withdrawn"), nil
func EndEarly[T any](e *Execution, result T) T {
	f := e.ensureFlow()
	f.locked(func() { f.endsEarly = true })
	return result
}

// conclude checks what the handler and its middleware have returned, and returns the error to report.
func (f *flow) conclude(err error) error {
	close(f.returned)
	f.finishBeforeCleanup()
	if cause := f.e.stoppedBy(); f.e.endedBy() != nil || cause != nil && cause != ErrCancelled {
		return err
	}
	var failures runFailures
	var end runEnd
	f.locked(func() { failures, end.isJournalAhead = f.failures, f.journal.hasEntriesAhead(false) })
	if err != nil {
		end.isHandOver = f.e.isDraining() && f.e.isSnooze(err)
		var reopenedSteps []string
		for _, request := range failures.unhandled(err, end) {
			reopenedSteps = append(reopenedSteps, request.UnhandledSteps...)
			if _, unsent := f.amend(context.WithoutCancel(f.e.ctx), request); unsent != nil {
				return fmt.Errorf("%w, after the handler returned: %v", unsent, err)
			}
		}
		wasPermanent := failureOf(err, f.e.client.config.tokens).Permanent
		if step := failures.finalSource(err, reopenedSteps); step != "" {
			err = f.finalError(err, fmt.Sprintf("this error of the step %q is final, because the handler went on after it", step))
		} else if failures.reopensLastTry(reopenedSteps) && !f.e.isSnooze(err) {
			err = Permanent(err)
		}
		if !wasPermanent && failureOf(err, f.e.client.config.tokens).Permanent && failures.comesFromExhaustedStep(err) {
			// The cluster counts such a failure for paces and circuit breakers, unlike other permanent ones.
			err = annotate(err, func(failure *pb.Failure) { failure.ErrorBases = append(failure.ErrorBases, lastAttemptClass) })
		}
		return cmp.Or(f.checkSnooze(err, reopenedSteps), f.afterLooseSend(err))
	}
	return f.compareReturn()
}

// compareReturn applies J6 to a run that returns or continues as new.
func (f *flow) compareReturn() error {
	var endsEarly bool
	if f.locked(func() { endsEarly = f.endsEarly }); endsEarly {
		return nil
	}
	if err := f.read(); err != nil {
		return err
	}
	return f.compare(func(time.Time) *mismatch { return f.journal.checkReturn() })
}

func (f *flow) hasReturned() bool {
	select {
	case <-f.returned:
		return true
	default:
		return false
	}
}

// finalError makes a handler's retryable error permanent, and adds the reason to its text (J15, J17).
func (f *flow) finalError(err error, reason string) error {
	failure := failureOf(err, f.e.client.config.tokens)
	if failure.Permanent || failure.Snooze {
		return err
	}
	advice := " (" + reason + ")"
	// The verb wraps the error without repeating its text, which is shortened to leave room for the advice.
	return Permanent(fmt.Errorf("%s%s%.0w", truncate(failure.Error, maxErrorBytes-len(advice)), advice, err))
}

// checkSnooze applies J11 to the handler's error. It returns nil if that error stands.
func (f *flow) checkSnooze(err error, reopenedSteps []string) error {
	var failed string
	f.locked(func() {
		if !f.hasCallSnoozed {
			failed = f.latest.final(f.failures.calls, reopenedSteps)
		}
	})
	if failed == "" || !f.e.isSnooze(err) || f.e.isDraining() {
		return nil
	}
	text := fmt.Sprintf("the handler may snooze forever, because it has gone past the failure of %s, which every later "+
		"run gets again; repeat that call in a loop with a wait, or snooze inside a step", failed)
	return f.end(Permanent(errors.New(text)))
}

func (e *Execution) isSnooze(err error) bool { return failureOf(err, e.client.config.tokens).Snooze }

func (e *Execution) isDraining() bool {
	select {
	case <-e.draining:
		return true
	default:
		return false
	}
}

func checkEntryName(name string) error {
	if name == "" || utf8.RuneCountInString(name) > maxEntryName {
		return Permanent(invalid("name", "must have 1 to %d characters", maxEntryName))
	}
	return nil
}

// decodeStored decodes a value that is the same for every attempt, so its error is permanent.
func decodeStored[T any](stored encoded, kind string, name any) (T, error) {
	value, err := decode[T](stored)
	if err != nil {
		err = Permanent(fmt.Errorf("the value of %s %v does not fit %T: %w", kind, name, value, err))
	}
	return value, err
}
