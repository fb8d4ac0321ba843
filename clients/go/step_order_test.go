package raftsched

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// quote begins a step that takes this many seconds, and returns once that is in progress.
func (s *script) quote(seconds int, ended chan<- int) {
	go func() {
		ended <- must(RunStep(s.ctx, s.Execution, fmt.Sprint(seconds), func() (int, error) {
			time.Sleep(time.Duration(seconds) * time.Second)
			return seconds, nil
		}))
	}()
	synctest.Wait()
}

func TestConcurrentStepsEndInTheSameOrderInEveryRun(t *testing.T) {
	for _, lacksPolicy := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			d, ended := &deployments{lacksPolicy: lacksPolicy}, make(chan int, 3)
			equal(t, d.resume(t.Context(), func() error {
				for _, seconds := range []int{3, 1, 2} {
					d.quote(seconds, ended)
				}
				equal(t, []int{<-ended, <-ended, <-ended}, []int{1, 2, 3})
				return d.Sleep(d.ctx, time.Hour)
			}), nil)
		})
	}
}

func TestARememberedOutcomeDoesNotWaitForeverForAStepThatIsCalledAfterIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, ended := &deployments{}, make(chan int, 2)
		d.attempt(t.Context(), func() error {
			d.quote(2, ended)
			d.quote(1, ended)
			equal(t, []int{<-ended, <-ended}, []int{1, 2})
			return d.Sleep(d.ctx, time.Hour)
		})
		equal(t, d.attempt(t.Context(), func() error {
			for _, seconds := range []int{2, 1} {
				d.quote(seconds, ended)
				equal(t, <-ended, seconds)
			}
			return d.Sleep(d.ctx, time.Hour)
		}), nil)
	})
}
