package raftsched

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
)

func TestAnErrorNamesTheFailuresThatWereNotHandled(t *testing.T) {
	early, late, last, grouped := &ChildError{}, &ChildError{}, errors.New("last"), errors.New("grouped")
	failures := runFailures{calls: 9, outcomes: []callOutcome{
		{step: "first", err: io.EOF, calls: 1},
		{err: ErrWaitTimeout, calls: 2},
		{spawn: 1, err: early, calls: 3},
		{step: "second", err: io.EOF, calls: 4},
		{step: "list", err: fieldErrors{"name"}, calls: 5},
		{step: "grouped", err: grouped, concurrent: true, calls: 7},
		{step: "sibling", err: context.Canceled, concurrent: true, calls: 7},
		{step: "last", err: last, calls: 9},
		{spawn: 2, err: late, calls: 9},
	}}
	for _, c := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("wrapped: %w", io.EOF), "[] []"},
		{errors.Join(io.EOF, io.EOF), "[] []"},
		{fieldErrors{"name"}, "[] []"},
		{grouped, "[grouped sibling] []"},
		{last, "[] []"},
		{early, "[] []"},
		{late, "[] [2]"},
		{ErrWaitTimeout, "[] []"},
		{io.ErrClosedPipe, "[] []"},
	} {
		var steps []string
		var spawns []uint32
		for _, request := range failures.unhandled(c.err, runEnd{isHandOver: true}) {
			steps, spawns = append(steps, request.UnhandledSteps...), append(spawns, request.UnhandledSpawns...)
		}
		equal(t, fmt.Sprint(steps, spawns), c.want)
	}
}

func TestAnyErrorNamesTheStepsAfterWhichNoRunHasMadeACall(t *testing.T) {
	failures := runFailures{calls: 2, outcomes: []callOutcome{
		{step: "passed", err: io.EOF, calls: 1},
		{step: "fresh", err: io.EOF, calls: 2},
		{step: "remembered", err: io.EOF, remembered: true, calls: 2},
	}}
	for end, want := range map[runEnd]string{{}: "[fresh remembered]", {isJournalAhead: true}: "[fresh]"} {
		equal(t, fmt.Sprint(failures.unhandled(io.ErrClosedPipe, end)[0].UnhandledSteps), want)
	}
}
