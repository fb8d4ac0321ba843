package raftsched

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	pb "raftsched/raftschedv1"
)

// entriesOf reads words such as "a~?". The letter is the name: w is a wait, p a patch, and any other a step. The
// suffix ? means pending, ! a handled failure, ~ concurrent, and ^ nested.
func entriesOf(words string) (entries []*pb.JournalEntry) {
	for word := range strings.FieldsSeq(words) {
		entry := &pb.JournalEntry{Type: stepEntry, Name: word[:1], Outcome: entryDone, Concurrent: strings.Contains(word, "~")}
		entry.Nested = strings.Contains(word, "^")
		switch entry.Name {
		case "w":
			entry.Type, entry.Signals = waitEntry, []string{"w"}
		case "p":
			entry.Type, entry.StartTime = patchEntry, timestamppb.Now()
		}
		switch word[len(word)-1] {
		case '?':
			entry.Outcome = entryPending
		case '!':
			entry.Outcome, entry.Handled = entryFailed, true
		}
		entries = append(entries, entry)
	}
	return entries
}

// follow makes the calls, and then returns.
func follow(j *journal, calls string) *mismatch {
	for _, call := range entriesOf(calls) {
		if id := idOf(call); !isSettled(j.reach(id)) {
			if left := j.checkSend(id); left != nil {
				return left
			}
			j.confirm(id)
		}
	}
	return j.checkReturn()
}

func TestARunIsComparedWithItsJournal(t *testing.T) {
	for _, c := range []struct{ name, journal, calls, want string }{
		{"the first run", "", "a w", ""},
		{"the same path", "a b! w?", "a b w c", ""},
		{"settled calls in another order", "a b w?", "b a w", ""},
		{"a replaced step that was unsettled", "a b?", "a c", ""},
		{"a removed patch", "p a", "a", ""},
		{"a patch at the end", "a p", "a", ""},
		{"only a patch", "p", "", ""},
		{"concurrent steps in another order", "a~ b~?", "c b a", ""},
		{"steps inside a remembered step", "a~ b~^ p~ c~^", "a", ""},
		{"a renamed step", "a", "b", `it has come to the step "b" without reaching entry 0, the step "a"`},
		{"a skipped failure", "a! b?", "b", `it has come to the step "b" without reaching entry 0, the step "a"`},
		{"a step before a wait", "w?", "a w", `it has come to the step "a" without reaching entry 0, the wait for a signal of ["w"]`},
		{"no call", "a b", "", `it has returned without reaching entry 0, the step "a"`},
		{"a gap", "a b c", "a c", `it has returned without reaching entry 1, the step "b"`},
		{"a return before an unsettled step", "a~ b? p", "a", `it has returned without reaching entry 1, the step "b"`},
		{"a return before concurrent steps", "a b~ c~", "a", `it has returned without reaching entry 1, the step "b"`},
		{"a return before unsettled concurrent steps", "a b~? c~?", "a", `it has returned without reaching entry 2, the step "c"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			j, text := newJournal(entriesOf(c.journal)), ""
			if left := follow(&j, c.calls); left != nil {
				text = left.text
			}
			equal(t, text, c.want)
		})
	}
}

func TestAMismatchKnowsWhetherAPatchWasPassedOver(t *testing.T) {
	for c, want := range map[[2]string]bool{
		{"p a w?", "w"}: true, {"p a", ""}: true, {"p a w?", "p w"}: false, {"a b? p", "b"}: false,
	} {
		j := newJournal(entriesOf(c[0]))
		equal(t, !follow(&j, c[1]).patchedAt.IsZero(), want)
	}
}

func TestARunIsAtTheEndAfterTheLastEntryOrANewOne(t *testing.T) {
	for calls, want := range map[string]bool{"": false, "a": false, "a b": true, "a c": true} {
		j := newJournal(entriesOf("a b?"))
		follow(&j, calls)
		equal(t, !j.hasEntriesAhead(false), want)
	}
}
