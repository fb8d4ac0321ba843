//go:build !linux

package raftsched

import "time"

var processStart = time.Now()

// uptime is the clock of sessions. It may stand still while the machine is suspended.
func uptime() time.Duration { return time.Since(processStart) }
