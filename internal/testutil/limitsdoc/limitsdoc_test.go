package limitsdoc

import "testing"

func TestContainsMatchesWholeNumbers(t *testing.T) {
	const page = "| links: 1,024 | 1.5 MiB, 32 MiB a keyspace; depth: 8, or less. Voters: 5."
	for phrase, want := range map[string]bool{
		"links: " + Count(1024):     true,
		"links: " + Count(1):        false,
		"links: 1,02":               false,
		Size(3 << 19):               true,
		Size(3<<19 + 1):             false,
		Size(5 << 20):               false,
		Size(2<<20) + " a keyspace": false,
		"depth: 8":                  true,
		"Voters: 5":                 true,
	} {
		if got := contains(page, phrase); got != want {
			t.Errorf("contains(%q) = %v, want %v", phrase, got, want)
		}
	}
}
