package spelling

import "testing"

func TestNearest(t *testing.T) {
	names := []string{"config", "data-dir", "prefix", "ttl", "yes"}
	for word, want := range map[string]string{
		"confgi": "config", "prefx": "prefix", "data_dri": "data-dir", "datadir": "data-dir", "TTL": "ttl",
		"config": "", "tls": "", "frobnicate": "", "": "",
	} {
		if got := Nearest(word, names); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", word, got, want)
		}
	}
}
