package raftsched

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	stepEntry    = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_STEP
	spawnEntry   = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_SPAWN
	waitEntry    = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_WAIT
	cancelEntry  = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_CANCEL
	patchEntry   = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_PATCH
	cleanupEntry = pb.JournalEntryType_JOURNAL_ENTRY_TYPE_CLEANUP

	entryPending    = pb.JournalOutcome_JOURNAL_OUTCOME_PENDING
	entryDone       = pb.JournalOutcome_JOURNAL_OUTCOME_DONE
	entryFailed     = pb.JournalOutcome_JOURNAL_OUTCOME_FAILED
	entryTimedOut   = pb.JournalOutcome_JOURNAL_OUTCOME_TIMED_OUT
	entryResultLost = pb.JournalOutcome_JOURNAL_OUTCOME_RESULT_LOST
)

var entryNames = map[pb.JournalEntryType]string{
	stepEntry: "step", spawnEntry: "spawn", waitEntry: "wait", cancelEntry: "cancel", patchEntry: "patch",
	cleanupEntry: "cleanup",
}

// A callID is the identity by which a handler's call finds its entry.
type callID struct {
	entryType pb.JournalEntryType
	// name is the entry's name, or the quoted list of a wait's signals.
	name                 string
	repeat, throughSpawn uint32
	failFast             bool
}

func waitID(signals []string, throughSpawn uint32, failFast bool) callID {
	id := callID{entryType: waitEntry, throughSpawn: throughSpawn, failFast: failFast}
	if len(signals) > 0 {
		id.name = fmt.Sprintf("%q", signals)
	}
	return id
}

func idOf(entry *pb.JournalEntry) callID {
	id := callID{entryType: entry.Type, name: entry.Name}
	if entry.Type == waitEntry {
		id = waitID(entry.Signals, entry.ThroughSpawn, entry.FailFast)
	}
	id.repeat = entry.Repeat
	return id
}

func (id callID) String() (text string) {
	const pausePrefix = `["` + sleepSignal + "/"
	switch {
	case id.entryType != waitEntry:
		text = fmt.Sprintf("the %s %q", entryNames[id.entryType], id.name)
	case id.name == `["`+sleepSignal+`"]`:
		text = "the sleep"
	case strings.HasPrefix(id.name, pausePrefix):
		text = `the pause of the step "` + strings.TrimSuffix(id.name[len(pausePrefix):], "]")
	case id.name != "":
		text = "the wait for a signal of " + id.name
	case id.failFast:
		text = fmt.Sprintf("the fail-fast wait for the children up to spawn %d", id.throughSpawn)
	default:
		text = fmt.Sprintf("the wait for the children up to spawn %d", id.throughSpawn)
	}
	if id.repeat > 0 {
		text += fmt.Sprintf(" (call %d)", id.repeat+1)
	}
	return text
}

func isSettled(entry *pb.JournalEntry) bool {
	return entry.GetOutcome() == entryDone || entry.GetOutcome() == entryResultLost || entry.GetHandled()
}

// mayBeSkipped reports whether a call may have come from inside another, which later runs answer from the journal.
func mayBeSkipped(entry *pb.JournalEntry) bool {
	return entry.Nested || entry.Type == patchEntry && entry.Concurrent
}

// journal compares one run with the entries of the earlier runs, by the rules J6 to J8 of docs/journal-protocol.md.
// It has no I/O, clock or lock. A call that follows the journal takes amortized constant time.
type journal struct {
	// entries and positions never change: they lack what this run adds.
	entries   []*pb.JournalEntry
	positions map[callID]int
	reached   []bool
	// All required entries before the position checked are reached. No entry from the position beyond on is reached.
	checked, beyond int
	hasAdded        bool
	// firstOpen is the position of the first step that is unsettled, and whose function may therefore run again.
	firstOpen int
	// knowsPatches means that checkPatches has found nothing, so it never will.
	knowsPatches bool
}

// A mismatch says how a run has left its journal.
type mismatch struct {
	text string
	// patchedAt is the time of the newest patch that the run has passed over, or zero.
	patchedAt time.Time
}

func newJournal(entries []*pb.JournalEntry) journal {
	j := journal{entries: entries, positions: make(map[callID]int, len(entries)), reached: make([]bool, len(entries))}
	for position, entry := range entries {
		j.positions[idOf(entry)] = position
		if j.firstOpen == position && (entry.Type != stepEntry || isSettled(entry)) {
			j.firstOpen++
		}
	}
	return j
}

// reach notes that the run makes a call. It returns the call's entry, or nil for a new call.
func (j *journal) reach(id callID) *pb.JournalEntry {
	position, found := j.positions[id]
	if !found {
		return nil
	}
	j.reached[position], j.beyond = true, max(j.beyond, position+1)
	return j.entries[position]
}

// confirm notes that the cluster has an entry for a call that the run has sent.
func (j *journal) confirm(id callID) {
	if j.reach(id) == nil {
		j.hasAdded, j.beyond = true, len(j.entries)
	}
}

// isInSettledCall reports whether the call's entry is a nested, handled failure, and all steps that may have called it
// are settled.
func (j *journal) isInSettledCall(id callID) bool {
	position, found := j.positions[id]
	return found && position < j.firstOpen && j.entries[position].Nested && j.entries[position].Handled
}

// hasEntriesAhead reports whether an earlier run got further than this one. A step in progress may reach any entry.
func (j *journal) hasEntriesAhead(concurrent bool) bool {
	return slices.ContainsFunc(j.entries[j.beyond:], func(entry *pb.JournalEntry) bool {
		return concurrent || !mayBeSkipped(entry)
	})
}

// checkPatches refuses a new call after an unreached patch from after the given time, unless the run has shown that it
// takes the patch's branch anyway.
func (j *journal) checkPatches(id callID, since time.Time) *mismatch {
	if _, found := j.positions[id]; found || j.knowsPatches {
		return nil
	}
	hasCalls, hasMissed := false, false
	for position, entry := range slices.Backward(j.entries) {
		switch missed := !j.reached[position]; {
		case mayBeSkipped(entry):
		case entry.Type != patchEntry:
			hasCalls, hasMissed = true, hasMissed || missed
		case missed && entry.StartTime.AsTime().After(since) && (hasMissed || !hasCalls):
			return j.mismatch("has come to "+id.String(), position, position+1)
		}
	}
	j.knowsPatches = true
	return nil
}

// checkSend returns nil if the run may send this call to the cluster.
func (j *journal) checkSend(id callID) *mismatch {
	position, found := j.positions[id]
	if !found {
		position = len(j.entries)
	}
	if missed := j.firstMissed(); missed < position {
		return j.mismatch("has come to "+id.String(), missed, position)
	}
	return nil
}

// checkReturn returns nil if the handler may return now.
func (j *journal) checkReturn() *mismatch {
	missed := min(j.firstMissed(), j.firstMissedEffect())
	if missed == len(j.entries) && !j.hasAdded {
		missed = j.missedEnd()
	}
	if missed < len(j.entries) {
		return j.mismatch("has returned", missed, len(j.entries))
	}
	return nil
}

// firstMissed returns the position of the first required entry that is unreached, or else the journal's length.
func (j *journal) firstMissed() int {
	for j.checked < len(j.entries) && (j.reached[j.checked] || !j.isRequired(j.checked)) {
		j.checked++
	}
	return j.checked
}

// firstMissedEffect is like firstMissed, for the calls that have succeeded. These include concurrent ones.
func (j *journal) firstMissedEffect() int {
	for position, entry := range j.entries {
		if entry.Type != patchEntry && entry.Outcome == entryDone && !entry.Nested && !j.reached[position] {
			return position
		}
	}
	return len(j.entries)
}

func (j *journal) isRequired(position int) bool {
	entry := j.entries[position]
	// Older code must not take the old branch once a step of the new one has begun.
	followsMissedPatch := position > 0 && j.entries[position-1].Type == patchEntry && !j.reached[position-1]
	isOptionalStep := entry.Type == stepEntry && !isSettled(entry) && !followsMissedPatch
	return entry.Type != patchEntry && !entry.Concurrent && !isOptionalStep
}

// missedEnd returns the position of the last entry that is no patch if the run has not got that far, or else the
// journal's length. Any one of a series of concurrent entries stands for the series.
func (j *journal) missedEnd() int {
	none := len(j.entries)
	last := none
	for position, entry := range slices.Backward(j.entries) {
		if entry.Type == patchEntry {
			continue
		}
		if last == none {
			last = position
		} else if !entry.Concurrent || !j.entries[last].Concurrent {
			break
		}
		if j.reached[position] {
			return none
		}
	}
	return last
}

func (j *journal) mismatch(action string, missed, end int) *mismatch {
	m := &mismatch{text: fmt.Sprintf("it %s without reaching entry %d, %s", action, missed, idOf(j.entries[missed]))}
	for position, entry := range j.entries[:end] {
		if entry.Type == patchEntry && !j.reached[position] {
			m.patchedAt = entry.StartTime.AsTime()
		}
	}
	return m
}
