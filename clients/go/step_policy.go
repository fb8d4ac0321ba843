package raftsched

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	maxAttempts       = 10_000
	maxMultiplier     = 100
	defaultBackoff    = time.Second
	defaultMaxBackoff = time.Hour
	defaultMultiplier = 2
)

// A stepPolicy is a step's retry policy. It has the defaults and the bounds of a job's.
type stepPolicy struct {
	*pb.RetryPolicy
	initialBackoff, maxBackoff time.Duration
}

func newStepPolicy(options []Option) (*stepPolicy, error) {
	request := &pb.CreateJobRequest{Job: &pb.Job{}}
	for _, option := range options {
		option(request)
	}
	given := retryPolicy(request)
	if !proto.Equal(request, &pb.CreateJobRequest{Job: &pb.Job{Retry: given}}) {
		return nil, invalid("policy", "takes only options that set a retry policy, such as Retry, MaxBackoff and NonRetryable")
	}
	p := stepPolicyOf(given)
	return p, p.check()
}

func stepPolicyOf(given *pb.RetryPolicy) *stepPolicy {
	p := &stepPolicy{RetryPolicy: proto.CloneOf(withDefault(given)), initialBackoff: defaultBackoff}
	p.MaxAttempts, p.Multiplier = cmp.Or(p.MaxAttempts, defaultMaxAttempts), cmp.Or(p.Multiplier, defaultMultiplier)
	if p.InitialBackoff != nil {
		p.initialBackoff = p.InitialBackoff.AsDuration()
	}
	p.maxBackoff = max(p.initialBackoff, defaultMaxBackoff)
	if p.MaxBackoff != nil {
		p.maxBackoff = p.MaxBackoff.AsDuration()
	}
	return p
}

// withDefault gives a policy that names neither attempts nor backoff those of a job's usual default.
func withDefault(given *pb.RetryPolicy) *pb.RetryPolicy {
	policy := &pb.RetryPolicy{MaxElapsed: given.GetMaxElapsed(), NonRetryableErrors: given.GetNonRetryableErrors()}
	if given != nil && !proto.Equal(given, policy) {
		return given
	}
	policy.MaxAttempts, policy.Multiplier, policy.Jitter = 10, 4, 0.25
	policy.InitialBackoff, policy.MaxBackoff = durationOf(2*time.Second), durationOf(10*time.Minute)
	return policy
}

func (p *stepPolicy) check() error {
	isNoClass := func(class string) bool { return class == "" || strings.ContainsFunc(class, unicode.IsSpace) }
	switch elapsed := p.MaxElapsed.AsDuration(); {
	case p.MaxAttempts > maxAttempts:
		return invalid("retry.max_attempts", "must be between 1 and %d", maxAttempts)
	case p.initialBackoff < 0 || p.initialBackoff > longestDelay:
		return invalid("retry.initial_backoff", "must be between 0 and 30 days")
	case p.maxBackoff < p.initialBackoff || p.maxBackoff > longestDelay:
		return invalid("retry.max_backoff", "must be between the initial backoff of %s and 30 days", p.initialBackoff)
	case !(1 <= p.Multiplier && p.Multiplier <= maxMultiplier):
		return invalid("retry.multiplier", "must be between 1 and %d", maxMultiplier)
	case !(0 <= p.Jitter && p.Jitter <= 1):
		return invalid("retry.jitter", "must be between 0 and 1")
	case pb.Backoff_name[int32(p.Backoff)] == "":
		return invalid("retry.backoff", "must be EXPONENTIAL, FIXED or LINEAR")
	case p.Backoff > pb.Backoff_BACKOFF_EXPONENTIAL && p.Multiplier != defaultMultiplier:
		return invalid("retry.multiplier", "applies only to EXPONENTIAL; leave it unset")
	case p.MaxElapsed != nil && (elapsed < time.Millisecond || elapsed > year):
		return invalid("retry.max_elapsed", "must be between 1 ms and a year")
	case slices.ContainsFunc(p.NonRetryableErrors, isNoClass):
		return invalid("retry.non_retryable_errors", "must list classes without blanks, such as shop.CardDeclined")
	}
	return nil
}

// pauseAfter returns the pause after a failed try, which t does not count yet, and whether another try follows.
func (p *stepPolicy) pauseAfter(failure *pb.Failure, t *tries, isSpared bool) (time.Duration, bool) {
	if !p.mayRetry(failure) {
		return 0, false
	}
	pause := cmp.Or(time.Duration(failure.RetryAfterMs)*time.Millisecond, p.backoff(t.failed+1))
	hasTime := p.MaxElapsed == nil || time.Since(t.began)+pause <= p.MaxElapsed.AsDuration()
	return pause, isSpared || hasTime && t.failed-t.spared+1 < p.MaxAttempts
}

func (p *stepPolicy) mayRetry(failure *pb.Failure) bool {
	return !failure.Permanent && !slices.ContainsFunc(p.NonRetryableErrors, func(class string) bool {
		return class == failure.ErrorClass || slices.Contains(failure.ErrorBases, class)
	})
}

func (p *stepPolicy) backoff(failedTries uint32) time.Duration {
	growth := 1.0
	switch p.Backoff {
	case pb.Backoff_BACKOFF_FIXED:
	case pb.Backoff_BACKOFF_LINEAR:
		growth = float64(failedTries)
	default:
		// An infinite growth would turn a backoff of zero into NaN.
		growth = min(math.Pow(p.Multiplier, float64(failedTries-1)), math.MaxFloat64)
	}
	full := min(float64(p.initialBackoff)*growth, float64(p.maxBackoff))
	return roundedUp(time.Duration(full * (1 - p.Jitter*rand.Float64())))
}
