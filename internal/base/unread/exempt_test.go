package unread

import "testing"

func TestExemptScansShareOneAllowance(t *testing.T) {
	const unit = MinEncodingSize
	b := Budget{MaxMemory: func() int64 { return exemptDivisor * 3 * unit }}
	var first, second Scan
	grow := func(s *Scan, want bool) {
		t.Helper()
		s.Add(unit)
		if got := b.Exempt(s); got != want {
			t.Errorf("a scan of %d units beside %d bytes: Exempt = %v, want %v", s.size/unit, b.exempt.Load(), got, want)
		}
	}
	grow(&first, true)
	grow(&first, true)
	grow(&second, true)
	grow(&second, false)
	first.End()
	grow(&second, true)
	second.End()
	if n := b.exempt.Load(); n != 0 {
		t.Errorf("%d bytes remain after all scans have ended", n)
	}
}
