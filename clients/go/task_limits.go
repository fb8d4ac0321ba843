package raftsched

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	// The cluster keeps no lease through an outage for a job that lacks at_most_once, so such a run gets the shortest
	// grace time, and stops with its session.
	taskGrace        = time.Second
	lastAttemptClass = "raftsched.LastAttempt"
	waitingClass     = "raftsched.Waiting"
)

var errCannotWait = Permanent(errors.New("cannot wait, because its task has AtMostOnce and a handler starts again " +
	"after each wait; remove AtMostOnce, or leave the wait to another job"))

// taskLimits holds the limits that a task names, or those of them that apply to a job. A zero value is no limit. The
// worker enforces them on jobs whose senders have named none of their own (rules W62 and W63).
type taskLimits struct {
	atMostOnce   bool
	maxAttempts  uint32
	nonRetryable []string
	runTimeoutMs uint64
}

func limitsOf(options []Option) *taskLimits {
	request := &pb.CreateJobRequest{Job: &pb.Job{}}
	for _, option := range options {
		option(request)
	}
	job := request.Job
	limits := taskLimits{
		atMostOnce: job.AtMostOnce, maxAttempts: job.Retry.GetMaxAttempts(), nonRetryable: job.Retry.GetNonRetryableErrors(),
		runTimeoutMs: uint64(max(job.RunTimeout.AsDuration().Milliseconds(), 0)),
	}
	if limits.atMostOnce {
		limits.maxAttempts = cmp.Or(limits.maxAttempts, 1)
	}
	return limits.orNil()
}

func (t taskLimits) orNil() *taskLimits {
	if !t.atMostOnce && t.maxAttempts == 0 && len(t.nonRetryable) == 0 && t.runTimeoutMs == 0 {
		return nil
	}
	return &t
}

// applyTo returns the job's settings with the limits that its sender has left open, and those limits or nil.
func (t *taskLimits) applyTo(job *pb.JobKind) (*pb.JobKind, *taskLimits) {
	if t == nil {
		return job, nil
	}
	open := taskLimits{atMostOnce: t.atMostOnce && job.Unnamed.GetAtMostOnce()}
	if job.Unnamed.GetMaxAttempts() && t.maxAttempts < job.MaxAttempts {
		open.maxAttempts = t.maxAttempts
	}
	if job.Unnamed.GetNonRetryableErrors() {
		open.nonRetryable = t.nonRetryable
	}
	if job.Unnamed.GetRunTimeout() {
		open.runTimeoutMs = t.runTimeoutMs
	}
	limits := open.orNil()
	if limits == nil {
		return job, nil
	}
	job = proto.CloneOf(job)
	job.MaxAttempts, job.RunTimeoutMs = cmp.Or(open.maxAttempts, job.MaxAttempts), cmp.Or(open.runTimeoutMs, job.RunTimeoutMs)
	if job.Retry != nil {
		job.Retry.MaxAttempts = cmp.Or(open.maxAttempts, job.Retry.MaxAttempts)
		job.Retry.NonRetryableErrors = append(job.Retry.NonRetryableErrors, open.nonRetryable...)
	}
	if open.atMostOnce {
		job.AtMostOnceGraceMs = uint64(taskGrace.Milliseconds())
	}
	return job, limits
}

// hasTasksAtMostOnce reports whether the run starts at most once, although the cluster does not know that.
func (l *lease) hasTasksAtMostOnce() bool { return l.limits != nil && l.limits.atMostOnce }

// refuseSurplusAttempt returns an error beyond the task's attempts, as after a last one that the cluster has failed.
func (l *lease) refuseSurplusAttempt() error {
	if l.limits == nil || l.limits.maxAttempts == 0 || l.Attempt <= l.MaxAttempts {
		return nil
	}
	return Permanent(fmt.Errorf("the handler was not called, because its task has max_attempts=%d", l.MaxAttempts))
}

// enforceLimits returns the failure that makes the cluster do what it would for a job with these limits of its own.
func (l *lease) enforceLimits(failure *pb.Failure, tokens *tokenSource) *pb.Failure {
	if failure.Snooze && l.hasTasksAtMostOnce() && !l.claiming {
		if failure.ErrorClass == waitingClass {
			return failureOf(errCannotWait, tokens)
		}
		const prefix = "the attempt ended unfinished, and at_most_once forbids starting it again: "
		failure.Snooze, failure.Error = false, truncate(prefix+failure.Error, maxErrorBytes)
	}
	if l.limits == nil || failure.Snooze || failure.Permanent {
		return failure
	}
	attempt := l.Attempt
	if f := l.flow.Load(); f != nil && f.hasProgressed.Load() {
		attempt = 1
	}
	isListed := func(class string) bool { return slices.Contains(l.limits.nonRetryable, class) }
	switch {
	case isListed(failure.ErrorClass) || slices.ContainsFunc(failure.ErrorBases, isListed):
	case l.limits.maxAttempts > 0 && attempt >= l.MaxAttempts:
		failure.ErrorBases = append(slices.Clip(failure.ErrorBases[:min(len(failure.ErrorBases), maxBases-1)]), lastAttemptClass)
	default:
		return failure
	}
	failure.Permanent, failure.RetryAfterMs = true, 0
	return failure
}
