package doctor

import "github.com/meshkv/meshkv/internal/model/problem"

// A Finding is a problem in the JSON format of "meshkv doctor" and "meshkv debug".
type Finding struct {
	Code    problem.Code `json:"code"`
	Kind    string       `json:"kind"`
	Nodes   []string     `json:"nodes"`
	Problem string       `json:"problem"`
	Action  string       `json:"remedy"`
}

// Findings converts problems to their JSON format, in which no list is null.
func Findings(problems []problem.Problem) []Finding {
	all := make([]Finding, len(problems))
	for i, p := range problems {
		all[i] = Finding{p.Code, problem.Kind(p), append([]string{}, p.Nodes...), p.Cause, p.Fix}
	}
	return all
}
