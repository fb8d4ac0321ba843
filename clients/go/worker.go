package raftsched

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"runtime/debug"
	"time"
)

// Worker runs handlers. The zero value serves the queue "default" of the cluster that the environment names. Set the
// fields and call [Handle] before [Worker.Run].
type Worker struct {
	Config Config
	// Queues lists the queues to take executions from. Default: "default".
	Queues []string
	// Concurrency is the maximum number of handlers that run at once. Default: 100.
	Concurrency int
	// Name appears in the cluster's status and in attempts. Default: the host name and process id.
	Name string
	// Grace is the time that handlers get to finish when the worker stops. Default: 30 s.
	Grace time.Duration
	// Logger logs failed attempts and lost connections. Default: [slog.Default].
	Logger *slog.Logger

	handlers map[string]handler
}

type handler func(ctx context.Context, e *Execution, payload []byte) ([]byte, error)

// Handle registers the function for jobs with this handler name. Each call of the function runs in its own goroutine.
//
// In and Out are encoded as JSON, except that []byte and string are passed unchanged, and struct{} means no data. If
// the payload cannot be decoded into In, the execution fails permanently. An error or a panic fails the attempt, and
// the job's retry policy decides whether to retry; see also [Permanent], [RetryAfter] and [Snooze]. The function should
// return soon after its context ends.
//
// Handle panics if the name is already registered.
func Handle[In, Out any](w *Worker, name string, function func(context.Context, *Execution, In) (Out, error)) {
	if w.handlers[name] != nil {
		panic(fmt.Sprintf("raftsched: the handler %q is registered twice", name))
	}
	if w.handlers == nil {
		w.handlers = map[string]handler{}
	}
	w.handlers[name] = func(ctx context.Context, e *Execution, payload []byte) (result []byte, err error) {
		defer func() {
			if value := recover(); value != nil {
				err = WithClass(fmt.Errorf("panic: %v\n%s", value, debug.Stack()), "panic")
			}
		}()
		input, err := decode[In](payload)
		if err != nil {
			return nil, Permanent(fmt.Errorf("the payload does not fit %T: %w", input, err))
		}
		output, err := function(ctx, e, input)
		if err != nil {
			return nil, err
		}
		return encodeResult(output)
	}
}

// Run runs handlers until ctx ends. It then lets the running handlers finish, reports their outcomes, and returns nil.
//
// Run keeps reconnecting while nodes are down. It returns an [*Error] if a setting is invalid, or if the cluster
// rejects the worker's first session.
func (w *Worker) Run(ctx context.Context) error {
	switch {
	case len(w.handlers) == 0:
		return invalid("handlers", "call Handle before Run")
	case w.Concurrency < 0:
		return invalid("Concurrency", "must not be negative")
	case w.Grace < 0:
		return invalid("Grace", "must not be negative")
	}
	client, err := NewClient(w.Config)
	if err != nil {
		return err
	}
	defer client.Close()
	settings := Worker{
		Queues:      w.Queues,
		Concurrency: cmp.Or(w.Concurrency, 100),
		Name:        cmp.Or(w.Name, fmt.Sprintf("%s-%d", hostName(), os.Getpid())),
		Grace:       cmp.Or(w.Grace, 30*time.Second),
		Logger:      cmp.Or(w.Logger, slog.Default()),
		handlers:    maps.Clone(w.handlers),
	}
	if len(settings.Queues) == 0 {
		settings.Queues = []string{"default"}
	}
	return newSession(ctx, settings, client).serve(ctx)
}
