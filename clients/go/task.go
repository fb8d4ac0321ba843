package raftsched

import (
	"context"
	"iter"
	"slices"

	pb "raftsched/raftschedv1"
)

// A Task ties a handler's name to the types of its payload and result, so that the compiler checks senders and workers
// against one definition. It holds no function, so a sender need not import the worker's code.
type Task[In, Out any] struct {
	name    string
	options []Option
	keyOf   func(In) string
}

// NewTask defines a task. The options apply to each of its jobs, before the options of that job.
func NewTask[In, Out any](name string, options ...Option) Task[In, Out] {
	return Task[In, Out]{name: name, options: slices.Clone(options)}
}

// WithKey returns a copy of the task that derives each job's [JobKey] from its payload.
func (t Task[In, Out]) WithKey(keyOf func(In) string) Task[In, Out] {
	t.keyOf = keyOf
	return t
}

func (t Task[In, Out]) optionsFor(payload In, own []Option) []Option {
	if t.keyOf == nil {
		return slices.Concat(t.options, own)
	}
	return slices.Concat(t.options, []Option{JobKey(t.keyOf(payload))}, own)
}

// Name returns the handler's name.
func (t Task[In, Out]) Name() string { return t.name }

// Handle registers the task's function; see [Handle]. [Worker.Queues] must list the queues of the task's jobs.
//
// The worker enforces the task's [AtMostOnce], attempts, [NonRetryable] and [RunTimeout] on jobs that name none.
// A job whose payload has a field that In lacks waits up to an hour for a newer worker, and then fails permanently.
func (t Task[In, Out]) Handle(w *Worker, function func(context.Context, *Execution, In) (Out, error)) {
	register(w, t.name, limitsOf(t.options), decodeTaskInput[In], function)
}

// Create registers a job; see [Client.Create].
func (t Task[In, Out]) Create(ctx context.Context, client *Client, payload In, options ...Option) (*pb.Job, error) {
	return client.Create(ctx, t.name, payload, t.optionsFor(payload, options)...)
}

// CancelByKey cancels the task's jobs with this key; see [Client.CancelByKey].
func (t Task[In, Out]) CancelByKey(ctx context.Context, client *Client, key string, options ...Option) ([]uint64, error) {
	// The task's own tenant is only a default, which the job's send may have overridden.
	return client.CancelByKey(ctx, t.name, key, slices.Concat(t.options, []Option{Tenant("")}, options)...)
}

// Spec describes a job for [Client.CreateOrMerge], [Client.CreateMany] or [Spawn].
func (t Task[In, Out]) Spec(payload In, options ...Option) JobSpec {
	return JobSpec{Handler: t.name, Payload: payload, Options: t.optionsFor(payload, options)}
}

// Spawn starts one child of the execution for each payload; see [Spawn].
func (t Task[In, Out]) Spawn(ctx context.Context, e *Execution, key string, payloads []In, options ...Option) (*Children[Out], error) {
	return t.SpawnSeq(ctx, e, key, func(yield func(In, error) bool) {
		for _, payload := range payloads {
			if !yield(payload, nil) {
				return
			}
		}
	}, options...)
}

// SpawnSeq is like [Task.Spawn], for payloads that are many or costly to list. If the sequence yields an error, no child
// is started.
func (t Task[In, Out]) SpawnSeq(ctx context.Context, e *Execution, key string, payloads iter.Seq2[In, error], options ...Option) (*Children[Out], error) {
	return Spawn[Out](ctx, e, key, func(yield func(JobSpec, error) bool) {
		for payload, err := range payloads {
			if err != nil {
				yield(JobSpec{}, err)
				return
			}
			if !yield(t.Spec(payload, options...), nil) {
				return
			}
		}
	})
}

// Step describes a step for [Client.CreateWorkflow].
func (t Task[In, Out]) Step(name string, payload In, dependsOn ...string) Step {
	return Step{Name: name, Handler: t.name, Payload: payload, DependsOn: dependsOn, Options: t.optionsFor(payload, nil)}
}

// Wait waits for the result of one of the task's jobs; see [WaitResult].
func (t Task[In, Out]) Wait(ctx context.Context, client *Client, jobID uint64) (Out, error) {
	return WaitResult[Out](ctx, client, jobID)
}
