package machine

// Written returns the spans that a transaction or a program may write, in either branch.
// The result is empty for other commands, although the end of a lease also deletes keys.
func Written(body Body) (spans []Span) {
	switch b := body.(type) {
	case *Owned:
		return Written(b.Body)
	case *Run:
		for i := range b.Program.Steps {
			if s := &b.Program.Steps[i]; s.Writes() {
				spans = append(spans, Span{s.Key, s.End})
			}
		}
	case *Txn:
		for _, ops := range [...][]Op{b.Then, b.Else} {
			for _, op := range ops {
				switch op := op.(type) {
				case *Put:
					spans = append(spans, Span{Key: op.Key})
				case *Delete:
					spans = append(spans, op.Span)
				case *Txn:
					spans = append(spans, Written(op)...)
				}
			}
		}
	}
	return spans
}
