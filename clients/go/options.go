package raftsched

import (
	"cmp"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "raftsched/raftschedv1"
)

// An Option configures a new job. Of two options for the same setting, such as the schedule, the later one applies.
// For a setting that has no predefined Option, write your own:
//
//	func(r *raftschedv1.CreateJobRequest) { r.Job.PauseAfterFailures = 3 }
type Option func(*pb.CreateJobRequest)

// At runs the job once, at this time.
func At(when time.Time) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Schedule = &pb.Job_RunAt{RunAt: timestamppb.New(when)} }
}

// After runs the job once, after this delay by the cluster's clock.
func After(delay time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Schedule = &pb.Job_Delay{Delay: durationOf(delay)} }
}

// Cron runs the job at the ticks of a cron expression, in an IANA time zone. The zone "" is UTC.
func Cron(expression, timeZone string) Option {
	return func(r *pb.CreateJobRequest) {
		r.Job.Schedule = &pb.Job_Cron{Cron: &pb.Cron{Expression: expression, TimeZone: timeZone}}
	}
}

// Every runs the job at this interval.
func Every(interval time.Duration) Option {
	return func(r *pb.CreateJobRequest) {
		r.Job.Schedule = &pb.Job_Interval{Interval: &pb.Interval{Every: durationpb.New(interval)}}
	}
}

// EveryDays runs the job at start, and then at this interval of days. It keeps the local time of start in an IANA time
// zone, also when clocks change.
func EveryDays(days int, start time.Time, timeZone string) Option {
	return func(r *pb.CreateJobRequest) {
		cron := &pb.Cron{Expression: fmt.Sprintf("@every %dd", days), TimeZone: timeZone, Start: timestamppb.New(start)}
		r.Job.Schedule = &pb.Job_Cron{Cron: cron}
	}
}

// Name gives the job a name that is unique in its namespace.
func Name(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Name = &name } }

// Namespace puts the job into a namespace other than "default".
func Namespace(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Namespace = name } }

// Queue puts the job into a queue other than "default".
func Queue(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Queue = name } }

// zeroAttempts stands for the 0 of Retry(0, …) until that is refused. In a RetryPolicy, 0 would select the default.
const zeroAttempts = math.MaxUint32

// Retry sets the maximum number of attempts, and the delay before the first retry. The delay doubles with each retry.
// One attempt means no retries, and 0 is refused.
func Retry(attempts uint32, backoff time.Duration) Option {
	return func(r *pb.CreateJobRequest) {
		policy := retryPolicy(r)
		policy.MaxAttempts, policy.InitialBackoff = cmp.Or(attempts, zeroAttempts), durationOf(backoff)
	}
}

// RunTimeout fails any attempt that takes longer than the timeout.
func RunTimeout(timeout time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.RunTimeout = durationOf(timeout) }
}

// AtMostOnce lets no attempt start twice, for work that is not idempotent. Such a run continues through an outage, and
// becomes a dead letter if its worker stays away for longer than [AtMostOnceGrace]. A run has one attempt, unless
// [Retry] gives more.
func AtMostOnce() Option { return func(r *pb.CreateJobRequest) { r.Job.AtMostOnce = true } }

// AtMostOnceGrace sets how long a run with [AtMostOnce] continues without contact between its worker and the cluster,
// from 1 s to 7 days. Default: 1 hour.
func AtMostOnceGrace(grace time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.AtMostOnceGrace = durationOf(grace) }
}

// FIFO starts the job in due order with the other such jobs of its queue, priority and tenant, instead of sharing slot
// time by handler.
func FIFO() Option { return func(r *pb.CreateJobRequest) { r.Job.Fifo = true } }

// RequestID makes the create idempotent: all calls with this id register one job, even from several processes.
func RequestID(id string) Option { return func(r *pb.CreateJobRequest) { r.RequestId = &id } }

// Priority sets the priority within the queue, from 0 (the default) to 9. Higher priorities run first.
func Priority(priority uint32) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Priority = priority }
}

// Tenant names the customer for whom the job runs. The tenants of a queue take turns.
func Tenant(name string) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Tenant = name }
}

// ConcurrencyKey lets at most limit executions with this key run at once, over all jobs of the namespace.
func ConcurrencyKey(key string, limit uint32) Option {
	return func(r *pb.CreateJobRequest) { r.Job.ConcurrencyKey, r.Job.ConcurrencyLimit = key, limit }
}

// ConcurrencyRate limits how many executions with the job's [ConcurrencyKey] start per second, on average.
func ConcurrencyRate(perSecond float64) Option {
	return func(r *pb.CreateJobRequest) { r.Job.ConcurrencyRatePerS = perSecond }
}

// JobKey makes the job unique: among the handler's jobs with this key in the namespace, at most one has begun and at
// most one waits. Further creates are merged into them; see [Client.CreateOrMerge]. The key must not be empty.
func JobKey(key string) Option {
	return func(r *pb.CreateJobRequest) {
		// The explicit default lets createRequest distinguish an empty key from no key.
		r.Job.Key, r.Job.IfWaiting = key, cmp.Or(r.Job.IfWaiting, pb.IfWaiting_IF_WAITING_REPLACE)
	}
}

// IfWaiting decides what happens to a waiting job with the same [JobKey]. By default, that job gets the new payload,
// time and settings.
func IfWaiting(policy pb.IfWaiting) Option {
	return func(r *pb.CreateJobRequest) { r.Job.IfWaiting = cmp.Or(policy, pb.IfWaiting_IF_WAITING_REPLACE) }
}

// IfRunning decides what happens if a job with the same [JobKey] has begun. By default, the new job waits for its end.
func IfRunning(policy pb.IfRunning) Option {
	return func(r *pb.CreateJobRequest) { r.Job.IfRunning = policy }
}

// MaxDelay makes a job with a [JobKey] due at most this long after its creation, however often its time is replaced.
func MaxDelay(delay time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.MaxDelay = durationOf(delay) }
}

// Label adds a label, by which filters can find the job.
func Label(key, value string) Option {
	return func(r *pb.CreateJobRequest) {
		if r.Job.Labels == nil {
			r.Job.Labels = map[string]string{}
		}
		r.Job.Labels[key] = value
	}
}

// Jitter delays each occurrence by a part of this duration, to spread the jobs that share a schedule.
func Jitter(jitter time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Jitter = durationOf(jitter) }
}

// StartDeadline skips an occurrence that no worker has taken this long after its scheduled time.
func StartDeadline(deadline time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.StartDeadline = durationOf(deadline) }
}

// Overlap decides what happens to an occurrence while the previous one is unfinished.
func Overlap(policy pb.OverlapPolicy) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Overlap = policy }
}

// CatchUp decides which missed occurrences run.
func CatchUp(policy pb.CatchUpPolicy) Option {
	return func(r *pb.CreateJobRequest) { r.Job.CatchUp = policy }
}

// MaxRuns completes a recurring job after this many occurrences.
func MaxRuns(runs uint32) Option {
	return func(r *pb.CreateJobRequest) { r.Job.MaxRuns = runs }
}

// MaxBackoff bounds the delay between two attempts.
func MaxBackoff(delay time.Duration) Option {
	return func(r *pb.CreateJobRequest) { retryPolicy(r).MaxBackoff = durationOf(delay) }
}

// NonRetryable lists the classes of errors that are not retried; see [WithClass].
func NonRetryable(classes ...string) Option {
	return func(r *pb.CreateJobRequest) { retryPolicy(r).NonRetryableErrors = classes }
}

// retryPolicy returns the job's policy for an option to change. It is a copy, since jobs may share the original.
func retryPolicy(r *pb.CreateJobRequest) *pb.RetryPolicy {
	r.Job.Retry = cmp.Or(proto.CloneOf(r.Job.Retry), &pb.RetryPolicy{})
	return r.Job.Retry
}
