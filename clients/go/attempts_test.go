package raftsched

import (
	"testing"
	"time"
)

func TestAnIdleRunnerWaitsUntilItIsOldOrTheWorkerDrains(t *testing.T) {
	for _, drains := range []bool{false, true} {
		s, _ := connected(t, 1, 1)
		now, wake, ended := uptime(), make(chan struct{}), make(chan struct{})
		s.wakeRunner, s.dismissAt = wake, now+time.Second
		go func() { s.runLeases(wake); close(ended) }()
		for range 2 {
			s.locked(func() { s.step(now) })
			wake <- struct{}{}
		}
		s.locked(func() {
			if s.draining = drains; !drains {
				now = s.dismissAt
			}
			s.step(now)
		})
		<-ended
	}
}
