package doctor

import "github.com/meshkv/meshkv/internal/model/problem"

// A Finding is a problem in the JSON format of "meshkv doctor" and "meshkv debug".
type Finding struct {
	Code    problem.Code `json:"code"`
	Kind    string       `json:"kind"`
	Nodes   []string     `json:"nodes"`
	Problem string       `json:"problem"`
	Action  string       `json:"remedy"`
	// SeenBy lists the nodes that observe the problem. It is empty if doctor itself does.
	SeenBy []string `json:"seen_by"`
	// AgeSeconds is how long ago the first of them noticed. It is absent if that is unknown.
	AgeSeconds int64 `json:"age_seconds,omitempty"`
	// CausedBy is the code of the finding of which this one is a symptom, if there is one.
	CausedBy problem.Code `json:"caused_by,omitempty"`
}

// Findings converts problems to their JSON format, in which no list is null.
func (e *Survey) Findings(problems []problem.Problem) []Finding {
	all := make([]Finding, len(problems))
	for i, p := range problems {
		all[i] = Finding{p.Code, problem.Kind(p), append([]string{}, p.Nodes...), p.Cause, p.Fix, append([]string{}, p.SeenBy...), p.AgeSeconds, ""}
		if cause := e.causeOf(p, problems); cause != noCause {
			all[i].CausedBy = problems[cause].Code
		}
	}
	return all
}
