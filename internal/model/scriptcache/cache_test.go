package scriptcache

import (
	"strconv"
	"strings"
	"testing"
)

func TestDigestIsThatOfRedis(t *testing.T) {
	if got, want := Digest("return 1"), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestFullCacheEvictsLeastRecentlyUsed(t *testing.T) {
	var c Cache[int]
	source := func(i int) string { return strconv.Itoa(i) + strings.Repeat(" ", MaxSource/2) }
	const count = 4 * Capacity / MaxSource
	for i := range count {
		c.Add(source(i), i)
		c.Get(Digest(source(0)))
	}
	for i, want := range map[int]bool{0: true, 1: false, count - 1: true} {
		if got, ok := c.Get(Digest(source(i))); ok != want || ok && got != i {
			t.Errorf("script %d: got %d, %v; want cached = %v", i, got, ok, want)
		}
	}
	c.Clear()
	if _, ok := c.Get(Digest(source(0))); ok {
		t.Error("a script survived Clear")
	}
}
