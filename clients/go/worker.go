package raftsched

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync/atomic"
	"time"
)

// Worker runs handlers. The zero value serves the queue "default" of the cluster that the environment names. Set the
// fields and call [Handle] before [Worker.Run].
type Worker struct {
	Config Config
	// Queues lists the queues to take executions from. Default: "default".
	Queues []string
	// Namespace is the namespace whose executions the worker takes, or "*" for all that its token allows. Default: the
	// token's namespace, or else "default".
	Namespace string
	// Concurrency is the maximum number of handlers that run at once. Default: 100.
	Concurrency int
	// Name appears in the cluster's status and in attempts. Default: the host name and process id.
	Name string
	// Grace is the time that handlers get to finish when the worker stops. After that, their contexts end, and
	// their executions return to the queue with their progress, without using an attempt. Default: 30 s.
	Grace time.Duration
	// StuckAfter is the time after which a handler that ignores being stopped is logged. If such handlers have filled
	// all slots for ten times as long, Run returns [ErrStuck]. Default: 1 min.
	StuckAfter time.Duration
	// Middleware wraps every handler. The first item is the outermost.
	Middleware []Middleware
	// OnError is called for each failed attempt, including panics and run timeouts, once the handler has returned. It
	// is not called for a snooze, a cancel, a lost lease or a shutdown. It occupies the handler's slot, and cannot
	// change the outcome.
	OnError func(ctx context.Context, e *Execution, err error)
	// Logger logs failed attempts and lost connections. Default: [slog.Default].
	Logger *slog.Logger

	registered map[string]registration
	// handlers is set only in the copy that complete returns.
	handlers map[string]handler
	// runs counts the calls of Run in progress. It is accessed atomically; an atomic.Int32 would forbid copying a Worker.
	runs int32
}

// Handle registers the function for jobs with this handler name. Several goroutines may call it at once.
//
// In and Out are encoded as JSON, except that []byte and string are passed unchanged, and struct{} means no data. If
// the payload cannot be decoded into In, the execution fails permanently. An error or a panic fails the attempt, and
// the job's retry policy decides whether to retry; see also [Permanent], [RetryAfter] and [Snooze]. The function should
// return soon after its context ends.
//
// Handle panics if the name is already registered, or if the worker is running.
func Handle[In, Out any](w *Worker, name string, function func(context.Context, *Execution, In) (Out, error)) {
	register(w, name, nil, decodeInput[In], function)
}

func register[In, Out any](
	w *Worker, name string, limits *taskLimits, read func(*Execution, []byte) (In, error),
	function func(context.Context, *Execution, In) (Out, error),
) {
	if atomic.LoadInt32(&w.runs) > 0 {
		panic(fmt.Sprintf("raftsched: the handler %q is registered too late: call Handle before Run", name))
	}
	if _, taken := w.registered[name]; taken {
		panic(fmt.Sprintf("raftsched: the handler %q is registered twice", name))
	}
	if w.registered == nil {
		w.registered = map[string]registration{}
	}
	erased := func(ctx context.Context, e *Execution, payload []byte) (encoded, error) {
		input, err := read(e, payload)
		if err != nil {
			return encoded{}, err
		}
		e.given = ctx
		output, err := function(ctx, e, input)
		if err != nil {
			return encoded{}, err
		}
		return encodeResult(output, maxResultBytes)
	}
	check := func(e *Execution, payload []byte) error {
		_, err := read(e, payload)
		return err
	}
	w.registered[name] = registration{erased, limits, check}
}

// Run runs handlers until ctx ends. It then lets the running handlers finish, reports their outcomes, and returns nil.
//
// Run keeps reconnecting while nodes are down. It returns an [*Error] if a setting is invalid, or if the cluster
// rejects the worker's first session, and [ErrStuck] if stuck handlers leave it no slot.
func (w *Worker) Run(ctx context.Context) error {
	settings, err := w.complete()
	if err != nil {
		return err
	}
	atomic.AddInt32(&w.runs, 1)
	defer atomic.AddInt32(&w.runs, -1)
	client, err := newClient(w.Config, settings.Logger)
	if err != nil {
		return err
	}
	defer client.Close()
	settings.Logger = slog.New(maskingHandler{settings.Logger.Handler(), client.config.tokens})
	client.logger = settings.Logger
	return newSession(ctx, settings, client).serve(ctx)
}

// complete checks the settings, and returns a copy with the defaults, and with the middleware around each handler.
func (w *Worker) complete() (Worker, error) {
	switch {
	case w == nil || len(w.registered) == 0:
		return Worker{}, invalid("handlers", "call Handle before Run")
	case w.Concurrency < 0:
		return Worker{}, invalid("Concurrency", "must not be negative")
	case w.Grace < 0:
		return Worker{}, invalid("Grace", "must not be negative")
	case w.StuckAfter < 0:
		return Worker{}, invalid("StuckAfter", "must not be negative")
	case slices.ContainsFunc(w.Middleware, func(m Middleware) bool { return m == nil }):
		return Worker{}, invalid("Middleware", "must not contain nil")
	}
	queues, handlers := slices.Clone(w.Queues), map[string]handler{}
	if len(queues) == 0 {
		queues = []string{"default"}
	}
	for name, registered := range w.registered {
		handlers[name] = registered.within(w.Middleware)
	}
	return Worker{
		Queues:      queues,
		Namespace:   cmp.Or(w.Namespace, "default"),
		Concurrency: cmp.Or(w.Concurrency, 100),
		Name:        cmp.Or(w.Name, fmt.Sprintf("%s-%d", hostName(), os.Getpid())),
		Grace:       cmp.Or(w.Grace, 30*time.Second),
		StuckAfter:  cmp.Or(w.StuckAfter, time.Minute),
		OnError:     w.OnError,
		Logger:      cmp.Or(w.Logger, slog.Default()),
		registered:  w.registered,
		handlers:    handlers,
	}, nil
}
