package raftsched

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// ErrStuck ends [Worker.Run] when handlers that ignore being stopped hold all slots; see [Worker.StuckAfter]. Nothing
// can kill a goroutine, so the program should exit and be restarted.
var ErrStuck = errors.New("raftsched: all slots are held by stuck handlers")

// The worker gives up after this multiple of StuckAfter.
const giveUpFactor = 10

// watchdog detects stuck handlers. The session's lock guards it.
type watchdog struct {
	// overstaying holds the leases that have ended but still occupy a slot, each with the uptime of its end.
	overstaying map[*lease]time.Duration
	// stuckBefore is the number of stuck handlers at the last check. They are logged when the number grows.
	stuckBefore int
}

// stuck returns the handler's name for each slot that has overstayed for this multiple of StuckAfter.
func (s *session) stuck(factor time.Duration) (names []string) {
	now := uptime()
	for l, since := range s.overstaying {
		if (now-since)/factor >= s.StuckAfter {
			names = append(names, l.Handler)
		}
	}
	return names
}

func (s *session) checkStuck() {
	if len(s.overstaying) == 0 {
		s.stuckBefore = 0
		return
	}
	stuck := s.stuck(1)
	names := strings.Join(slices.Compact(slices.Sorted(slices.Values(stuck))), ", ")
	if len(stuck) > s.stuckBefore {
		s.Logger.Error("slots are held by stuck handlers that ignore being stopped",
			"handlers", names, "count", len(stuck), "slots", s.Concurrency)
	}
	s.stuckBefore = len(stuck)
	if len(s.stuck(giveUpFactor)) >= s.Concurrency && !s.draining {
		s.fatal = fmt.Errorf("%w: %s", ErrStuck, names)
	}
}
