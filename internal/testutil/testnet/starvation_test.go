package testnet_test

import (
	"testing"
	"time"
)

func TestStarve(t *testing.T) {
	buf := make([]byte, 1)
	for name, operation := range map[string]func(*testing.T, *link){
		"timer":        func(_ *testing.T, l *link) { l.b.AwaitCPU() },
		"read stream":  func(_ *testing.T, l *link) { must(l.dialed.Write(buf)); must(l.accepted.Read(buf)) },
		"write stream": func(_ *testing.T, l *link) { must(l.accepted.Write(buf)); must(l.dialed.Read(buf)) },
		"read packet":  func(_ *testing.T, l *link) { must(l.udpA.WriteTo(buf, l.udpB.LocalAddr())); l.udpB.ReadFrom(buf) },
		"write packet": func(_ *testing.T, l *link) { must(l.udpB.WriteTo(buf, l.udpA.LocalAddr())); l.udpA.ReadFrom(buf) },
		"dial":         func(t *testing.T, l *link) { must(l.b.DialTCP(t.Context(), "b:80")) },
		"accept":       func(t *testing.T, l *link) { must(l.a.DialTCP(t.Context(), "b:80")); must(l.listener.Accept()) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, l *link) {
				takes := func() time.Duration {
					start := time.Now()
					operation(t, l)
					return time.Since(start)
				}
				s := l.b.Starve(time.Second)
				if d := takes(); d < time.Second/2 || d > 3*time.Second/2 || s.Hits() == 0 {
					t.Errorf("in a pause: took %v with %d hits, want 0.5s to 1.5s and a hit", d, s.Hits())
				}
				if d := takes(); d != 0 {
					t.Errorf("in a slice: took %v", d)
				}
				time.Sleep(100 * time.Millisecond)
				if d := takes(); d == 0 {
					t.Error("the slice did not end")
				}
				time.Sleep(100 * time.Millisecond)
				s.End()
				if d := takes(); d != 0 {
					t.Errorf("after End: took %v", d)
				}
			})
		})
	}
}

func TestEndOfStarvationWakesTheProcess(t *testing.T) {
	run(t, func(t *testing.T, l *link) {
		start, buf := time.Now(), make([]byte, 1)
		for _, wait := range []func(){
			l.b.AwaitCPU,
			func() { must(l.dialed.Write(buf)); must(l.accepted.Read(buf)) },
			func() { must(l.udpA.WriteTo(buf, l.udpB.LocalAddr())); l.udpB.ReadFrom(buf) },
			func() { must(l.a.DialTCP(t.Context(), "b:80")); must(l.listener.Accept()) },
		} {
			time.AfterFunc(time.Second, l.b.Starve(time.Hour).End)
			wait()
		}
		if d := time.Since(start); d != 4*time.Second {
			t.Errorf("four waits of 1s took %v", d)
		}
	})
}
