package raftsched

import (
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"

	pb "raftsched/raftschedv1"
)

const maxUnhandled = 1000

// runFailures remembers the failures that a run has got, to decide which of them its handler has not handled. This
// is the rule J10 of docs/journal-protocol.md. No item of its slices is ever overwritten, so a copy can be read
// without the flow's lock.
type runFailures struct {
	// calls counts the run's steps, spawns, waits and cancels, including those that the journal has answered.
	calls int
	// lastNewCall is the value of calls at the latest one that is neither a further try nor a known concurrent call.
	lastNewCall int
	// outcomes lists the errors that the handler has got.
	outcomes []callOutcome
}

// A callOutcome belongs to a step, to a spawn, or with neither to a wait that has timed out.
type callOutcome struct {
	step  string
	spawn uint32
	err   error
	// remembered means that the error has come from the journal.
	concurrent, remembered bool
	// These are the fields of call, from this run or from the journal.
	isLastTry, isExhausted bool
	// calls is runFailures.calls at the time of the outcome.
	calls int
}

func (r *runFailures) add(outcome callOutcome) callOutcome {
	outcome.calls = r.calls
	r.outcomes = append(r.outcomes, outcome)
	return outcome
}

// A runEnd has the circumstances in which a handler has returned an error.
type runEnd struct {
	// isHandOver means that the error is a snooze, and the worker is draining.
	isHandOver bool
	// isJournalAhead means that an earlier run got further.
	isJournalAhead bool
}

// unhandled returns the requests to send before the handler's own error is reported.
func (r *runFailures) unhandled(err error, end runEnd) (requests []*pb.AmendJournalRequest) {
	sources := map[int]bool{}
	r.findSources(err, sources)
	steps, spawns := map[string]bool{}, []uint32{}
	groupFailed := false
	for i, outcome := range r.outcomes {
		// A call since a step's last try may be its compensation, which a replay of the step would overtake.
		isOpen := sources[i] && outcome.concurrent && !(outcome.isLastTry && outcome.calls < r.lastNewCall)
		groupFailed = groupFailed || isOpen
		// No run has made a call after this failure.
		isLast := outcome.err != nil && outcome.calls == r.calls && !(outcome.remembered && end.isJournalAhead)
		switch {
		case outcome.step == "":
			if outcome.spawn != 0 && sources[i] && outcome.calls == r.calls {
				spawns = append(spawns, outcome.spawn)
			}
		case isOpen, isLast && !end.isHandOver,
			// An errgroup cancels its other steps at the first error, and returns only that error.
			groupFailed && outcome.concurrent && errors.Is(outcome.err, context.Canceled):
			steps[outcome.step] = true
		}
	}
	for some := range slices.Chunk(slices.Sorted(maps.Keys(steps)), maxUnhandled) {
		requests = append(requests, &pb.AmendJournalRequest{UnhandledSteps: some})
	}
	slices.Sort(spawns)
	for some := range slices.Chunk(slices.Compact(spawns), maxUnhandled) {
		requests = append(requests, &pb.AmendJournalRequest{UnhandledSpawns: some})
	}
	return requests
}

// finalSource returns a step whose final failure the error comes from. It returns "" if there is none, or if the next
// run calls any failed step again, such as a compensation or a fallback.
func (r *runFailures) finalSource(err error, reopenedSteps []string) (step string) {
	sources := map[int]bool{}
	r.findSources(err, sources)
	for i, outcome := range r.outcomes {
		if outcome.step == "" || outcome.err == nil {
			continue
		}
		if !outcome.isFinal(r.calls, reopenedSteps) {
			return ""
		}
		if sources[i] {
			step = outcome.step
		}
	}
	return step
}

// reopensLastTry reports whether a retry of the job would call a step again whose tries have ended (J15).
func (r *runFailures) reopensLastTry(reopenedSteps []string) bool {
	return slices.ContainsFunc(r.outcomes, func(o callOutcome) bool { return o.isLastTry && !o.isFinal(r.calls, reopenedSteps) })
}

// comesFromExhaustedStep reports whether the error comes from a step that has run out of tries.
func (r *runFailures) comesFromExhaustedStep(err error) bool {
	sources := map[int]bool{}
	r.findSources(err, sources)
	return slices.ContainsFunc(slices.Collect(maps.Keys(sources)), func(i int) bool { return r.outcomes[i].isExhausted })
}

// isFinal reports whether every later run gets this failure again, once the run has made that many calls.
func (o callOutcome) isFinal(calls int, reopenedSteps []string) bool {
	return (o.remembered || o.calls < calls) && !slices.Contains(reopenedSteps, o.step)
}

// findSources adds the indexes of the outcomes from which an error comes. Several steps may have returned the same
// sentinel. It then stands for the latest of them, or for the latest series of concurrent ones.
func (r *runFailures) findSources(err error, sources map[int]bool) {
	found := false
	for i, outcome := range slices.Backward(r.outcomes) {
		if !sources[i] && isSameError(err, outcome.err) {
			if outcome.concurrent || !found {
				sources[i], found = true, true
			}
			if !outcome.concurrent {
				break
			}
		}
	}
	for _, inner := range wrappedBy(err) {
		r.findSources(inner, sources)
	}
}

// latestFailures has the steps and waits whose latest calls have failed or timed out, by subjectOf.
type latestFailures map[string]callOutcome

// subjectOf describes a call in the same words as its repeats. Any wait for children repeats the earlier ones.
func subjectOf(id callID) string {
	if id.name == "" {
		return "the wait for children"
	}
	return callID{entryType: id.entryType, name: id.name}.String()
}

// final describes a call that will fail again in every later run, or returns "".
func (l latestFailures) final(calls int, reopenedSteps []string) string {
	for _, subject := range slices.Sorted(maps.Keys(l)) {
		if l[subject].isFinal(calls, reopenedSteps) {
			return subject
		}
	}
	return ""
}

// isSameError is ==, except that it does not panic for errors such as slices.
func isSameError(a, b error) bool {
	if reflect.TypeOf(a) != reflect.TypeOf(b) {
		return false
	}
	if reflect.ValueOf(a).Comparable() {
		return a == b
	}
	return reflect.DeepEqual(a, b)
}
