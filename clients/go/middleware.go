package raftsched

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
)

// Middleware runs around a handler, for example to trace or measure it. It calls next to decode the payload and run
// the handler, and waits for it. The error that it returns decides the attempt's outcome. A panic inside next arrives
// as an error. [ErrSuspended] is no failure, and cannot be replaced. Neither can another error that ends the run; see
// [RunStep].
type Middleware func(ctx context.Context, e *Execution, next func(context.Context) error) error

// handler is a registered function, with its types erased.
type handler func(ctx context.Context, e *Execution, payload []byte) (encoded, error)

// A registration is a handler with its settings.
type registration struct {
	function handler
	limits   *taskLimits
	// check returns the error with which the function would refuse a payload.
	check func(e *Execution, payload []byte) error
}

// within returns a handler that runs the function inside the middleware, checks the outcome against the journal, and
// never panics.
func (r registration) within(middleware []Middleware) handler {
	h := r.function
	for _, around := range slices.Backward(middleware) {
		inner := h
		h = func(ctx context.Context, e *Execution, payload []byte) (result encoded, err error) {
			e.isInMiddleware.Store(true)
			err = around(ctx, e, func(ctx context.Context) (err error) {
				e.isInMiddleware.Store(false)
				defer e.isInMiddleware.Store(true)
				result, err = inner.recovering(ctx, e, payload)
				return err
			})
			return result, err
		}
	}
	return func(ctx context.Context, e *Execution, payload []byte) (encoded, error) {
		e.ctx, e.running = ctx, runningContext{ctx, e}
		defer e.endOutput()
		result, err := h.recovering(&e.running, e, payload)
		if e.hasEntries || e.flow.Load() != nil {
			err = e.ensureFlow().conclude(err)
		}
		return result, err
	}
}

func (h handler) recovering(ctx context.Context, e *Execution, payload []byte) (result encoded, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = panicError(value)
		}
		// Neither a handler nor middleware can swallow a wait, or another error that ends the run.
		if ended := e.endedBy(); ended != nil {
			result, err = encoded{}, ended
		}
	}()
	return h(ctx, e, payload)
}

func (w *Worker) callOnError(ctx context.Context, e *Execution, err error) {
	defer func() {
		if value := recover(); value != nil {
			w.Logger.Error("OnError has panicked", "handler", e.Handler, "job", e.JobID, "error", panicError(value))
		}
	}()
	w.OnError(ctx, e, err)
}

func panicError(value any) error {
	return WithClass(fmt.Errorf("panic: %v\n%s", value, debug.Stack()), "panic")
}
