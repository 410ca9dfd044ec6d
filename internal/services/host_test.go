package services

import "testing"

func TestCheckHost(t *testing.T) {
	for address, usable := range map[string]bool{
		"": true, "10.0.0.1": true, "fd00::1": true, "db": true, "db-2.example.com.": true, "_x.3com": true, "1.2.3.example": true, "host1": true,
		"10.0.0.300": false, "10.0.0": false, "db-2..example.com": false, ".": false, "a b": false,
	} {
		if err := CheckHost(address); (err == nil) != usable {
			t.Errorf("CheckHost(%q) = %v, want usable %v", address, err, usable)
		}
	}
}
