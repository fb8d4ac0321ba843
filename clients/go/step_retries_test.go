package raftsched

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	pb "raftsched/raftschedv1"
)

func (s *script) retry(name string, work func() error, policy ...Option) error {
	_, err := RunStepWithRetry(s.ctx, s.Execution, name, func() (any, error) {
		s.effects = append(s.effects, name)
		return nil, work()
	}, policy...)
	return err
}

// failing returns a function that returns these errors, one for each call, and then nil.
func failing(errs ...error) func() error {
	return func() (err error) {
		if len(errs) > 0 {
			err, errs = errs[0], errs[1:]
		}
		return err
	}
}

func alwaysDown() error { return io.EOF }

func withPolicy(policy *pb.RetryPolicy) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Retry = policy }
}

// beside runs the code while another step is in progress.
func (s *script) beside(code func() error) error {
	done, ended := make(chan struct{}), make(chan error)
	go func() { ended <- s.step("other", func() error { <-done; return nil }) }()
	synctest.Wait()
	time.AfterFunc(time.Minute, func() { close(done) })
	return cmp.Or(code(), <-ended)
}

func TestAStepIsRetriedBeforeItsCompensationAndAReplayTriesItOnceMore(t *testing.T) {
	card, mail := failing(io.EOF, Snooze(0), RetryAfter(io.EOF, 0)), failing(io.EOF, io.EOF, io.EOF)
	f := startFlow(t, func(ctx context.Context, f *liveFlow) error {
		if err := f.retry("card", card, Retry(3, 10*time.Millisecond)); err != nil {
			return cmp.Or(f.do("undo", nil), err)
		}
		return f.retry("mail", mail, Retry(2, 0))
	})
	f.replayAfter("errors.errorString")
	f.replayAfter("errors.errorString")
	f.succeedsWith("card", "card", "card", "card", "mail", "mail", "mail", "mail")
}

func TestThePolicySetsThePausesAndTheLastErrorIsPermanent(t *testing.T) {
	const s = time.Second
	for _, c := range []struct {
		policy []Option
		err    error
		pauses []time.Duration
	}{
		{[]Option{Retry(3, s)}, io.EOF, []time.Duration{s, 2 * s}},
		{[]Option{Retry(4, 2*s), MaxBackoff(5 * s)}, io.EOF, []time.Duration{2 * s, 4 * s, 5 * s}},
		{[]Option{Retry(3, 2*time.Hour)}, io.EOF, []time.Duration{2 * time.Hour, 2 * time.Hour}},
		{[]Option{Retry(3, 0)}, io.EOF, []time.Duration{0, 0}},
		{[]Option{withPolicy(&pb.RetryPolicy{Backoff: pb.Backoff_BACKOFF_FIXED})}, io.EOF, []time.Duration{s, s}},
		{[]Option{withPolicy(&pb.RetryPolicy{Backoff: pb.Backoff_BACKOFF_LINEAR, MaxAttempts: 4})}, io.EOF, []time.Duration{s, 2 * s, 3 * s}},
		{[]Option{withPolicy(&pb.RetryPolicy{MaxElapsed: durationpb.New(6 * time.Minute)}), Retry(9, time.Minute)}, io.EOF, []time.Duration{60 * s, 120 * s}},
		{[]Option{NonRetryable("x")}, RetryAfter(io.EOF, time.Minute), slices.Repeat([]time.Duration{time.Minute}, 9)},
		{nil, Permanent(io.EOF), nil},
		{[]Option{NonRetryable("raftsched.codeError")}, errors.Join(&ChildError{&pb.Child{}}, io.EOF, codeError{51}), nil},
	} {
		d := &deployments{}
		err := d.resume(t.Context(), func() error {
			return fmt.Errorf("wrapped: %w", d.retry("card", func() error { return c.err }, c.policy...))
		})
		equal(t, sleeps(d.Journal()), c.pauses)
		equal(t, []any{errors.Is(err, io.EOF), d.Failure().Permanent, len(d.effects)}, []any{true, true, len(c.pauses) + 1})
	}
}

func TestABackoffStaysWithinItsJitterAtAnyTry(t *testing.T) {
	policy := must(newStepPolicy([]Option{withPolicy(&pb.RetryPolicy{Jitter: 0.5})}))
	first, second := policy.backoff(maxAttempts), policy.backoff(maxAttempts)
	equal(t, first != second && min(first, second) >= time.Hour/2 && max(first, second) <= time.Hour, true)
	equal(t, must(newStepPolicy([]Option{Retry(2, 0)})).backoff(maxAttempts), 0)
}

func TestAnInvalidPolicyNamesItsField(t *testing.T) {
	for field, option := range map[string]Option{
		"policy":                     Jitter(time.Second),
		"retry.max_attempts":         Retry(10_001, 0),
		"retry.initial_backoff":      Retry(2, -1),
		"retry.max_backoff":          MaxBackoff(time.Millisecond),
		"retry.multiplier":           withPolicy(&pb.RetryPolicy{Multiplier: 0.5}),
		"retry.jitter":               withPolicy(&pb.RetryPolicy{Jitter: 2}),
		"retry.backoff":              withPolicy(&pb.RetryPolicy{Backoff: 9}),
		"retry.max_elapsed":          withPolicy(&pb.RetryPolicy{MaxElapsed: durationpb.New(0)}),
		"retry.non_retryable_errors": NonRetryable("card declined"),
	} {
		d := &deployments{}
		err := d.attempt(t.Context(), func() error { return d.retry("card", alwaysDown, option) })
		equal(t, []any{as[*Error](err).Field, d.Failure().Permanent, len(d.effects)}, []any{field, true, 0})
	}
}

func TestZeroAttemptsAreRefusedInsteadOfSelectingTheDefault(t *testing.T) {
	_, err := newStepPolicy([]Option{Retry(0, time.Second)})
	equal(t, as[*Error](err).Field, "retry.max_attempts")
	_, err = createRequest("a", nil, []Option{Retry(0, time.Second), MaxBackoff(time.Hour)})
	equal(t, as[*Error](err).Field, "retry.max_attempts")
	equal(t, must(createRequest("a", nil, []Option{MaxBackoff(time.Hour)})).Job.Retry.MaxAttempts, 0)
}

func TestTheJournalDecidesIfTheCodeLosesOrGainsAPolicy(t *testing.T) {
	ctx, lost, gained := t.Context(), &deployments{lacksPolicy: true}, &deployments{lacksPolicy: true}
	equal(t, lost.attempt(ctx, func() error { return lost.retry("card", alwaysDown) }), ErrSuspended)
	equal(t, lost.attempt(ctx, func() error { return lost.do("card", nil) }), nil)
	equal(t, lost.effects, []string{"card", "card"})

	gained.attempt(ctx, func() error { gained.do("card", errDeclined); return gained.do("invoice", io.EOF) })
	equal(t, gained.attempt(ctx, func() error {
		equal(t, errors.Is(gained.retry("card", failing()), errDeclined), true)
		return gained.do("invoice", nil)
	}), nil)
	equal(t, gained.effects, []string{"card", "invoice", "invoice"})
}

func TestEachCallOfAStepHasItsOwnTries(t *testing.T) {
	d := &deployments{}
	equal(t, d.resume(t.Context(), func() error {
		d.retry("card", func() error { panic("no") }, Retry(2, time.Second))
		d.retry("card", alwaysDown, Retry(3, time.Minute))
		return nil
	}), nil)
	equal(t, sleeps(d.Journal()), []time.Duration{time.Second, time.Minute, 2 * time.Minute})
	equal(t, []any{len(d.effects), d.Journal()[0].Error.ErrorClass}, []any{5, "panic"})
}

func TestASnoozeOfARetriedStepEndsTheRunAndUsesNoTry(t *testing.T) {
	d, card := &deployments{}, failing(Snooze(time.Minute))
	code := func() error {
		if d.retry("card", card, Retry(1, 0)) != nil {
			d.do("undo", nil)
		}
		return nil
	}
	d.attempt(t.Context(), code)
	equal(t, []any{d.Failure().Snooze, d.Failure().RetryAfterMs, d.Journal()[0].Outcome}, []any{true, int64(60_000), entryPending})
	equal(t, d.attempt(t.Context(), code), nil)
	equal(t, d.effects, []string{"card", "card"})
}

func TestAStepPausesInPlaceIfTheExecutionCannotSleep(t *testing.T) {
	for _, around := range []func(*deployments, func() error) error{
		(*deployments).beside,
		func(d *deployments, code func() error) error { d.grace = time.Hour; d.Drain(); return code() },
	} {
		synctest.Test(t, func(t *testing.T) {
			d, began := &deployments{}, time.Now()
			card := failing(io.EOF, Snooze(time.Hour), io.EOF, errDeclined)
			err := d.attempt(t.Context(), func() error { return around(d, func() error { return d.retry("card", card, Retry(3, time.Second)) }) })
			equal(t, []any{errors.Is(err, errDeclined), d.Failure().Permanent}, []any{true, true})
			equal(t, time.Since(began), time.Hour+3*time.Second)
			last := d.Journal()[len(d.Journal())-1]
			equal(t, []any{last.Name, last.Repeat, last.Error.Message}, []any{"card", uint32(2), errDeclined.Error()})
		})
	}
}

func TestADrainOrAStopEndsAPauseInPlace(t *testing.T) {
	for _, c := range []struct {
		drains bool
		lasts  time.Duration
	}{{true, time.Minute}, {false, time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, stop := context.WithCancelCause(t.Context())
			defer stop(nil)
			d, began := &deployments{}, time.Now()
			interrupt, want := func() { stop(ErrLeaseLost) }, ErrLeaseLost
			if c.drains {
				interrupt, want = d.Drain, errReleased
			}
			time.AfterFunc(time.Second, interrupt)
			equal(t, d.attempt(ctx, func() error {
				return d.beside(func() error {
					defer func() { equal(t, time.Since(began), c.lasts) }()
					return d.retry("card", alwaysDown, Retry(2, time.Hour))
				})
			}), want)
			equal(t, []any{len(d.effects), d.Journal()[1].Outcome}, []any{2, entryFailed})
		})
	}
}

func TestTheHandlersOwnTimeoutEndsTheTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &deployments{}
		err := d.attempt(t.Context(), func() error {
			limited, cancel := context.WithTimeout(d.ctx, time.Second)
			defer cancel()
			return d.beside(func() error {
				_, err := RunStepWithRetry(limited, d.Execution, "card", func() (int, error) { return 0, io.EOF }, Retry(2, time.Hour))
				return err
			})
		})
		equal(t, []any{errors.Is(err, context.DeadlineExceeded), d.Failure().Permanent}, []any{true, false})
	})
}

func TestAStepThatBeginsDuringAPauseGetsTheSuspension(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ended := &deployments{}, make(chan error)
		d.attempt(t.Context(), func() error {
			// The error's text is read just after the decision to sleep, and before the sleep is checked.
			late := hookedError(func() {
				if d.ensureFlow().pausing != nil && len(d.effects) == 1 {
					d.effects = append(d.effects, "begins")
					go func() { ended <- d.do("late", nil) }()
					synctest.Wait()
				}
			})
			equal(t, d.retry("card", failing(late)), ErrSuspended)
			equal(t, <-ended, ErrSuspended)
			return nil
		})
		equal(t, d.effects, []string{"card", "begins"})
	})
}

type hookedError func()

func (hook hookedError) Error() string { hook(); return "down" }

func TestAHandlersFinalErrorIsPermanentAndSaysWhy(t *testing.T) {
	long := WithClass(errors.New(strings.Repeat("x", 5000)), "bank.Down")
	for _, c := range []struct {
		final bool
		then  func(d *deployments, err error) error
	}{
		{true, func(d *deployments, err error) error { d.do("undo", nil); return fmt.Errorf("pay: %w", err) }},
		{false, func(d *deployments, err error) error { return err }},
		{false, func(d *deployments, err error) error { return errors.Join(err, d.do("undo", io.EOF)) }},
	} {
		d := &deployments{lacksPolicy: true}
		d.attempt(t.Context(), func() error { return c.then(d, d.do("card", long)) })
		failure := d.Failure()
		equal(t, []any{failure.Permanent, strings.Contains(failure.Error, "went on after it")}, []any{c.final, c.final})
		equal(t, failure.ErrorClass, "bank.Down")
	}
}

func TestAFailedCompensationIsRetriedAlthoughItWrapsALastTrysError(t *testing.T) {
	for _, undone := range []bool{false, true} {
		d := &deployments{lacksPolicy: true}
		d.attempt(t.Context(), func() error {
			err := d.retry("card", alwaysDown, Retry(1, 0))
			if undone {
				return cmp.Or(d.do("undo", nil), err)
			}
			return d.do("undo", fmt.Errorf("undo: %w", err))
		})
		equal(t, d.Failure().Permanent, undone)
	}
}

func TestAStepFollowsItsJobsPolicy(t *testing.T) {
	card := failing(io.EOF)
	startFlow(t, func(ctx context.Context, f *liveFlow) error {
		if err := f.step("card", card); err != nil {
			return cmp.Or(f.do("refund", nil), err)
		}
		return nil
	}).succeedsWith("card", "card")
}

func TestAnotherErrorAfterTheLastTryGivesTheStepNoMoreTries(t *testing.T) {
	for _, wraps := range []bool{false, true} {
		d := &deployments{}
		d.resume(t.Context(), func() error {
			if err := d.step("card", alwaysDown); wraps {
				return fmt.Errorf("pay: %w", err)
			}
			return errDeclined
		})
		equal(t, []any{len(d.effects), d.Failure().Permanent}, []any{10, true})
		equal(t, slices.Contains(d.Failure().ErrorBases, lastAttemptClass), wraps)
	}
}

func TestASparedTryUsesNoneUp(t *testing.T) {
	policy, failure := must(newStepPolicy([]Option{Retry(2, time.Second)})), &pb.Failure{}
	pause, goesOn := policy.pauseAfter(failure, &tries{failed: 3, spared: 3}, false)
	equal(t, []any{pause, goesOn}, []any{8 * time.Second, true})
	for _, isSpared := range []bool{false, true} {
		_, goesOn = policy.pauseAfter(failure, &tries{failed: 1}, isSpared)
		equal(t, goesOn, isSpared)
	}
}

func TestALaterRunCountsTheTriesThatPausedInPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, began, tried := &deployments{}, time.Now(), []time.Duration{}
		code := func() error {
			return d.beside(func() error {
				return d.retry("card", func() error { tried = append(tried, time.Since(began)); return io.EOF }, Retry(3, time.Hour))
			})
		}
		time.AfterFunc(90*time.Minute, d.Drain)
		equal(t, d.attempt(t.Context(), code), errReleased)
		equal(t, errors.Is(d.attempt(t.Context(), code), io.EOF), true)
		equal(t, tried, []time.Duration{0, time.Hour, 2 * time.Hour})
	})
}

func TestNoTryOvertakesACompensationInAnyRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &deployments{}
		equal(t, d.resume(t.Context(), func() error {
			ended := make(chan error, 3)
			ctx, cancel := context.WithCancel(d.ctx)
			for name, takes := range map[string]time.Duration{"hotel": time.Second, "car": time.Minute, "flight": 2 * time.Second} {
				go func() {
					_, err := RunStepWithRetry(ctx, d.Execution, name, func() (any, error) {
						time.Sleep(takes)
						d.flow.Load().locked(func() { d.effects = append(d.effects, name) })
						return nil, WithClass(io.EOF, name)
					}, Retry(5, time.Hour), NonRetryable("flight"))
					ended <- err
				}()
			}
			equal(t, as[*StepError](<-ended).Step, "flight")
			cancel()
			err := d.do("refund", nil)
			equal(t, []bool{errors.Is(<-ended, context.Canceled), errors.Is(<-ended, io.EOF)}, []bool{true, true})
			return cmp.Or(err, d.Sleep(d.ctx, 24*time.Hour))
		}), nil)
		equal(t, d.effects, []string{"hotel", "flight", "car", "refund"})
	})
}

func TestAHandlerThatCollectsOutcomesLeavesTheStepsTheirTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ada, bob := &deployments{}, failing(io.EOF, io.EOF), failing(Permanent(errDeclined))
		equal(t, d.resume(t.Context(), func() error {
			ended := make(chan error, 2)
			pay := func(name string, takes time.Duration, card func() error) {
				go func() {
					ended <- d.retry("pay "+name, func() error { time.Sleep(takes); return card() }, Retry(3, time.Hour))
				}()
				synctest.Wait()
			}
			pay("ada", time.Second, ada)
			pay("bob", time.Minute, bob)
			equal(t, errors.Is(<-ended, errDeclined), true)
			return cmp.Or(d.do("mail bob", nil), <-ended, d.Sleep(d.ctx, time.Hour))
		}), nil)
		equal(t, d.effects, []string{"pay ada", "pay bob", "pay ada", "pay ada", "mail bob"})
	})
}

// payOrMail starts a branch that handles its own error, and whose step fails after a delay.
func (d *deployments) payOrMail(branches *sync.WaitGroup, name string, takes time.Duration, card func() error) {
	branches.Go(func() {
		if d.retry("pay "+name, func() error { time.Sleep(takes); return card() }, Retry(3, time.Hour)) != nil {
			d.do("mail "+name, nil)
		}
	})
	synctest.Wait()
}

func TestABranchThatGoesOnLeavesTheOthersTheirTries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ada := &deployments{}, failing(io.EOF, io.EOF)
		equal(t, d.resume(t.Context(), func() error {
			var branches sync.WaitGroup
			d.payOrMail(&branches, "ada", time.Second, ada)
			d.payOrMail(&branches, "bob", time.Minute, failing(Permanent(errDeclined)))
			branches.Wait()
			return d.Sleep(d.ctx, time.Hour)
		}), nil)
		equal(t, d.effects, []string{"pay ada", "pay bob", "pay ada", "pay ada", "mail bob"})
	})
}

func TestAWaitingBranchBeginsNoStepAfterTheHandlerHasReturned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var branches sync.WaitGroup
		d := &deployments{}
		d.attempt(t.Context(), func() error {
			d.payOrMail(&branches, "ada", time.Second, alwaysDown)
			d.payOrMail(&branches, "bob", time.Minute, failing(Permanent(errDeclined)))
			time.Sleep(2 * time.Minute)
			return io.EOF
		})
		branches.Wait()
		equal(t, d.effects, []string{"pay ada", "pay bob"})
	})
}

func TestStepsKeepTheirTriesWhileTheHandlerWaitsForAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ended, hotel := &deployments{}, make(chan error), failing(io.EOF, io.EOF)
		d.attempt(t.Context(), func() error {
			go func() {
				ended <- d.step("flight", func() error { time.Sleep(time.Second); return Permanent(errDeclined) })
			}()
			synctest.Wait()
			equal(t, d.retry("hotel", hotel, Retry(3, time.Hour)), nil)
			return <-ended
		})
		equal(t, d.effects, []string{"flight", "hotel", "hotel", "hotel"})
	})
}

func TestTheHandlersOwnDeadlineSpansTheTriesAndIsRefusedAroundASleep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A deadline that the handler has not set is no obstacle.
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		d := &deployments{}
		err := d.resume(ctx, func() error {
			if err := d.Sleep(d.ctx, 2*time.Hour); err != nil {
				return err
			}
			limited, cancel := context.WithTimeout(d.ctx, time.Minute)
			defer cancel()
			_, err := RunStepWithRetry(limited, d.Execution, "card", func() (int, error) { return 0, io.EOF }, Retry(9, time.Hour))
			equal(t, errors.Is(err, context.DeadlineExceeded), true)
			return d.Sleep(limited, time.Hour)
		})
		equal(t, []any{as[*Error](err).Field, d.Failure().Permanent}, []any{"ctx", true})
	})
}

func TestACallThatWaitsLongForOtherStepsIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		d, lock := &deployments{}, make(chan struct{}, 1)
		d.attempt(t.Context(), func() error {
			d.client.logger = slog.New(slog.NewTextHandler(&log, nil))
			var branches sync.WaitGroup
			lock <- struct{}{}
			branches.Go(func() { d.step("hotel", func() error { lock <- struct{}{}; return nil }) })
			synctest.Wait()
			d.payOrMail(&branches, "bob", 0, failing(Permanent(errDeclined)))
			time.Sleep(time.Hour)
			equal(t, d.effects, []string{"hotel", "pay bob"})
			<-lock
			branches.Wait()
			return nil
		})
		equal(t, strings.Count(log.String(), `call="mail bob" steps=[hotel]`), 1)
	})
}
