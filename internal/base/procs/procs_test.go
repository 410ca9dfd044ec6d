package procs

import (
	"runtime"
	"testing"
)

func TestMaxIgnoresUseOne(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(0))
	runtime.SetDefaultGOMAXPROCS()
	byDefault := runtime.GOMAXPROCS(0)
	runtime.GOMAXPROCS(byDefault + 3)
	for range 2 {
		UseOne()
		if current := runtime.GOMAXPROCS(0); current != 1 || Max() != byDefault+3 {
			t.Errorf("after UseOne: GOMAXPROCS %d, Max %d; want 1 and %d", current, Max(), byDefault+3)
		}
	}
	UseDefault()
	if current := runtime.GOMAXPROCS(0); current != byDefault || Max() != byDefault {
		t.Errorf("after UseDefault: GOMAXPROCS %d, Max %d; want %d", current, Max(), byDefault)
	}
}
