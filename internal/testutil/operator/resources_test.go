package operator

import "testing"

func TestCheckLevel(t *testing.T) {
	for _, c := range []struct {
		Resource
		grows bool
	}{
		{Resource{Name: "levels off after the warm-up", Samples: []float64{0, 5, 10, 10, 10, 10}}, false},
		{Resource{Name: "sawtooth", Samples: []float64{0, 5, 12, 8, 8, 12}}, false},
		{Resource{Name: "linear", Samples: []float64{0, 2, 4, 6, 8, 10}, Slack: 2}, true},
		{Resource{Name: "within the slack", Samples: []float64{0, 5, 10, 10, 11, 12}, Slack: 2}, false},
		{Resource{Name: "within the noise", Samples: []float64{0, 50, 100, 100, 110, 120}, Noise: 0.2}, false},
	} {
		if v := CheckLevel([]Resource{c.Resource}); (v != nil) != c.grows {
			t.Errorf("%s: got %v", c.Name, v)
		}
	}
}
