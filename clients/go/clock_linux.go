package raftsched

import (
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

var processStart = time.Now()

// bootClock derives CLOCK_BOOTTIME, which costs a system call, from Go's monotonic clock. The two differ by offset,
// which grows only while the machine is suspended. The wall clock reveals a suspension, so the offset is measured again
// whenever the wall clock has moved by a millisecond since measuredAt.
var bootClock struct {
	sync.Mutex
	offset     time.Duration
	measuredAt time.Time
}

// uptime is the monotonic clock for session deadlines. It keeps counting while the machine is suspended, because the
// session's TTL in the cluster also keeps running.
func uptime() time.Duration {
	bootClock.Lock()
	defer bootClock.Unlock()
	now := time.Now()
	if now.UnixMilli() != bootClock.measuredAt.UnixMilli() {
		var boot unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &boot); err != nil {
			panic(err) // Every kernel that Go runs on has this clock.
		}
		// A delay between the two readings lowers the result, so the highest result is the most exact.
		bootClock.offset = max(bootClock.offset, time.Duration(boot.Nano())-time.Since(processStart))
		bootClock.measuredAt = now
	}
	return now.Sub(processStart) + bootClock.offset
}
