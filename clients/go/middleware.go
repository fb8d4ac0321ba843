package raftsched

import (
	"context"
	"fmt"
	"runtime/debug"
	"slices"
)

// Middleware runs around a handler, for example to trace or measure it. It calls next to decode the payload and run
// the handler, and waits for it. The error that it returns decides the attempt's outcome. A panic inside next arrives
// as an error. [ErrSuspended] is no failure, and cannot be replaced.
type Middleware func(ctx context.Context, e *Execution, next func(context.Context) error) error

// handler is a registered function, with its types erased.
type handler func(ctx context.Context, e *Execution, payload []byte) (encoded, error)

// within returns a handler that runs h inside the middleware, and never panics.
func (h handler) within(middleware []Middleware) handler {
	for _, around := range slices.Backward(middleware) {
		inner := h
		h = func(ctx context.Context, e *Execution, payload []byte) (result encoded, err error) {
			err = around(ctx, e, func(ctx context.Context) (err error) {
				result, err = inner.recovering(ctx, e, payload)
				return err
			})
			return result, err
		}
	}
	return h.recovering
}

func (h handler) recovering(ctx context.Context, e *Execution, payload []byte) (result encoded, err error) {
	defer func() {
		if value := recover(); value != nil {
			err = panicError(value)
		}
		// Neither a handler nor middleware can swallow a wait.
		if e.isSuspended() {
			result, err = encoded{}, ErrSuspended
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
