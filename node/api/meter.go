package api

// A Meter counts the connections, requests and unauthorized clients of one [Server]. A status report
// that the server itself serves can thus be built first. It is safe for concurrent use.
type Meter struct {
	metrics      *metrics
	limiter      *connLimiter
	unauthorized unauthorizedTracker
}

// NewMeter returns the [Options.Meter] for a server with the options o.
func NewMeter(o Options) *Meter {
	metrics := new(metrics)
	return &Meter{metrics: metrics, limiter: newConnLimiter(o.withDefaults(), metrics)}
}
