package raftsched

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"runtime"
)

var errUnknownStep = Permanent(errors.New("a goroutine has asked for the idempotency key during a step, and Go cannot " +
	"tell whether it belongs to that step: read IdempotencyKey in the step's function itself and pass it on, or use " +
	"RunIdempotencyKey outside steps"))

// RunIdempotencyKey returns a key that is the same for every attempt of the occurrence, in the SDKs of all languages,
// and inside and outside steps.
func (e *Execution) RunIdempotencyKey() string {
	return fmt.Sprintf("%d@%d", e.JobID, e.ScheduledFor.UnixMilli())
}

// IdempotencyKey returns the key of the step whose function calls it, and outside steps [Execution.RunIdempotencyKey].
// After [Execution.ContinueAsNew], each round has its own key outside steps.
// A step's key stays the same through its tries and replays, until a replay forgets the step's result.
//
// While a step is in progress, only the handler's goroutine and the goroutines of steps may call it. On another one,
// it ends the run permanently, cancels the handler's context, and returns a key that nothing else has.
func (e *Execution) IdempotencyKey() string {
	key, err := e.idempotencyKey()
	if err != nil {
		// A panic on this goroutine would end the whole process.
		e.stop(err)
		return rand.Text()
	}
	return key
}

func (e *Execution) idempotencyKey() (string, error) {
	if f := e.flow.Load(); f != nil {
		var key string
		var isKnown, hasOwnKeys bool
		goroutine := goroutineID()
		f.locked(func() {
			if key, isKnown = f.performing[goroutine]; !isKnown {
				for _, other := range f.performing {
					hasOwnKeys = hasOwnKeys || other != ""
				}
			}
		})
		if key != "" {
			return key, nil
		}
		if isKnown {
			return e.RunIdempotencyKey(), nil
		}
		if hasOwnKeys && !isInside(handler.recovering) {
			return "", f.end(errUnknownStep)
		}
	}
	if e.round > 0 {
		return fmt.Sprintf("%s-%016x", e.RunIdempotencyKey(), e.round), nil
	}
	return e.RunIdempotencyKey(), nil
}

// goroutineID identifies the calling goroutine, since a step's function gets no context that could carry its key.
func goroutineID() string {
	// A stack trace begins with "goroutine ID ".
	var trace [32]byte
	return string(bytes.Fields(trace[:runtime.Stack(trace[:], false)])[1])
}
