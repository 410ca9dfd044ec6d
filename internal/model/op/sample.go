package op

import "context"

// A Sample asks a View of a set for random elements. Only a replica on the same node receives
// the request, because it travels in the context.
type Sample struct {
	Count    int  // number of elements to choose
	Distinct bool // no element may be chosen twice

	// Elements is the result. It stays nil if the View was forwarded, or if listing the whole
	// set is about as cheap. The caller then has to do that.
	Elements []string
}

type sampleKey struct{}

// WithSample returns a context that makes a View fill in s.
func WithSample(ctx context.Context, s *Sample) context.Context {
	return context.WithValue(ctx, sampleKey{}, s)
}

// SampleOf returns the argument of WithSample, or nil.
func SampleOf(ctx context.Context) *Sample {
	s, _ := ctx.Value(sampleKey{}).(*Sample)
	return s
}
