package raftsched

import (
	"time"

	"golang.org/x/sys/unix"
)

// uptime is the monotonic clock for session deadlines. It keeps counting while the machine is suspended, because the
// session's TTL in the cluster also keeps running.
func uptime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic(err) // Every kernel that Go runs on has this clock.
	}
	return time.Duration(now.Nano())
}
