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
	failures := runFailures{calls: 9, lastWait: 3, lastFailed: []uint32{3}, outcomes: []callOutcome{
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
		err           error
		strict, other string
	}{
		{fmt.Errorf("wrapped: %w", io.EOF), "[] []", "[second] []"},
		{errors.Join(io.EOF, io.EOF), "[] []", "[first second] []"},
		{fieldErrors{"name"}, "[] []", "[list] []"},
		{grouped, "[grouped sibling] []", "[grouped sibling] []"},
		{last, "[] []", "[] []"},
		{early, "[] []", "[] [1]"},
		{late, "[] [2]", "[] [2]"},
		{ErrWaitTimeout, "[] []", "[] []"},
		{io.ErrClosedPipe, "[] []", "[grouped list second sibling] [3]"},
	} {
		for strict, want := range map[bool]string{true: c.strict, false: c.other} {
			var steps []string
			var spawns []uint32
			for _, request := range failures.unhandled(c.err, strict) {
				steps, spawns = append(steps, request.UnhandledSteps...), append(spawns, request.UnhandledSpawns...)
			}
			equal(t, fmt.Sprint(steps, spawns), want)
		}
	}
}
