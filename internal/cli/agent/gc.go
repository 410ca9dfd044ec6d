package agent

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"
)

const (
	// The cost of a collection depends on the scannable part of the heap: the objects that
	// contain pointers. Between collections, the heap may grow by gcPercent of that part, and
	// by at least minGCPercent of the whole. gcPercent is lower than Go's default of 100,
	// because an agent usually shares its machine with other workloads.
	gcPercent, minGCPercent = 50, 10
	// With those percentages alone, a busy agent with a small heap would collect many times
	// a second, using up to a third of its CPU time. The heap may therefore grow by as much
	// as the agent allocates in gcInterval, up to busyGCHeadroom.
	gcInterval     = 4 * time.Second
	busyGCHeadroom = 16 << 20
	// That limit rises to the size of the scannable heap, or to what the agent allocates in
	// minGCInterval, but not above maxGCHeadroom.
	minGCInterval = 200 * time.Millisecond
	maxGCHeadroom = 64 << 20
	// An agent on an overloaded machine allocates slowly, but a collection every gcInterval
	// would still take most of the CPU time that it gets. Up to busyGCHeadroom, the heap
	// may therefore grow by as much as the agent allocates in slowGCInterval.
	slowGCInterval = 30 * time.Second
	// startupGCHeadroom is the minimum heap growth between collections during the first
	// startupPeriod. A joining node learns about all other members at once, and would
	// otherwise collect every few hundred milliseconds.
	startupGCHeadroom = 4 << 20
	startupPeriod     = 30 * time.Second
	// maxHeapForRelease is the largest live heap at which the agent returns unused
	// memory to the OS after startup. With a larger heap, the forced collection would
	// take too much CPU time from clients.
	maxHeapForRelease = 32 << 20
)

// tuneGC configures the garbage collector of the process, unless the user has set GOGC.
func tuneGC(lookupEnv func(string) (string, bool)) {
	if _, set := lookupEnv("GOGC"); !set {
		startGCTuner()
	}
}

var startGCTuner = sync.OnceFunc(func() {
	first := sampleHeap()
	gcTuner{startupEnd: first.at.Add(startupPeriod), last: first}.adjust()
	releaseAfterStartup()
})

// releaseAfterStartup returns unused memory to the OS once, after startupPeriod.
func releaseAfterStartup() {
	time.AfterFunc(startupPeriod, func() {
		if sampleHeap().live <= maxHeapForRelease {
			debug.FreeOSMemory()
		}
	})
}

// A heapSample describes the heap at one moment.
type heapSample struct {
	at        time.Time
	live      uint64 // bytes in use after the last collection
	scannable uint64 // the part of live that may contain pointers
	allocated uint64 // bytes allocated since the process started
}

func sampleHeap() heapSample {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	live := s[0].Value.Uint64()
	scannable := min(s[1].Value.Uint64(), live) // the metric includes objects allocated since the collection
	return heapSample{time.Now(), live, scannable, s[2].Value.Uint64()}
}

// A gcTuner adjusts the GC percentage after each collection.
type gcTuner struct {
	startupEnd time.Time
	last       heapSample // taken after the previous collection
	percent    int        // the current setting
}

// headroom returns the number of bytes by which the heap may grow until the next
// collection, however small the live heap is.
func (g gcTuner) headroom(now heapSample) uint64 {
	elapsed := max(now.at.Sub(g.last.at), time.Millisecond)
	rate := float64(now.allocated-g.last.allocated) / elapsed.Seconds()
	limit := max(busyGCHeadroom, float64(now.scannable), rate*minGCInterval.Seconds())
	bytes := uint64(min(rate*gcInterval.Seconds(), limit, maxGCHeadroom))
	switch {
	case now.at.Before(g.startupEnd):
		return max(bytes, startupGCHeadroom)
	case g.last.at.Before(g.startupEnd): // the rate includes the startup, so the agent may well be idle by now
		return bytes
	}
	return max(bytes, uint64(min(rate*slowGCInterval.Seconds(), busyGCHeadroom)))
}

// adjust sets the GC percentage, and arranges to run again after the next collection.
func (g gcTuner) adjust() {
	now := sampleHeap()
	if percent := gcPercentFor(now, g.headroom(now)); percent != g.percent {
		debug.SetGCPercent(percent) // stops the world, so call it only for a change
		g.percent = percent
	}
	g.last = now
	// Allocate an object that the next collection frees. Its cleanup then calls adjust
	// again.
	collected := new(*byte)
	runtime.AddCleanup(collected, gcTuner.adjust, g)
}

// gcPercentFor returns the GC percentage that lets the heap grow by headroom bytes, or by
// what gcPercent and minGCPercent allow if that is more. Like the runtime, it treats a
// live heap below 4 MiB (for example, before the first collection) as 4 MiB.
func gcPercentFor(heap heapSample, headroom uint64) int {
	return int(max(minGCPercent, max(100*headroom, gcPercent*heap.scannable)/max(heap.live, 4<<20)))
}
