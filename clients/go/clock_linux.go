package raftsched

import (
	"time"

	"golang.org/x/sys/unix"
)

// uptime is the clock of sessions. It counts the time in which the machine was suspended, as the cluster does.
func uptime() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic(err) // Every kernel that Go runs on has this clock.
	}
	return time.Duration(now.Nano())
}
