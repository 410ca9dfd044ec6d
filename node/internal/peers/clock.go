package peers

import (
	"time"

	"github.com/meshkv/meshkv/gossip/mesh"
	"github.com/meshkv/meshkv/trust"
)

// Postdated reports whether the timestamp unixMs is so far ahead of now that peers
// would reject it. It returns false if now is implausibly old, because a local clock
// that was never set makes every timestamp look too new.
func Postdated(unixMs int64, now time.Time) bool {
	return unixMs > now.Add(mesh.MaxClockAhead).UnixMilli() && trust.CheckClock(now) == nil
}
