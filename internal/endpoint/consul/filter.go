package consul

import (
	"fmt"
	"reflect"
	"regexp/syntax"

	"github.com/hashicorp/go-bexpr"

	"github.com/meshkv/meshkv/internal/base/oldmessage"
)

// Limits of a ?filter expression. With them, the cost of a filter is at most proportional to
// the size of the result that it filters.
const (
	maxFilterBytes   = 4 << 10
	maxFilterMatches = 64 // comparisons
	// maxFilterSteps limits the parser, which needs four times as many steps for each further
	// level of parentheses.
	maxFilterSteps = 300_000
	// maxRegexpSize limits the instructions of all regular expressions. A short one such as
	// (a|b){1000} can have thousands.
	maxRegexpSize = 1000
)

// A filter is a compiled ?filter expression on items of type T. The zero value keeps all items.
//
// go-bexpr stays at the version that Consul uses. Later versions have another language, in which
// Checks.Status does not select from a list, and a misspelled field is not found beforehand.
type filter[T any] struct {
	text      string
	evaluator *bexpr.Evaluator
}

// parseFilter compiles the request's filter. Its selectors are the names of T's fields.
func parseFilter[T any](r *request) (f filter[T], err error) {
	given := r.nonEmptyParams("filter")
	switch {
	case len(given) == 0:
		return f, nil
	case len(given) > 1:
		return f, badRequestf(`the request has %d filters: combine them with "and"`, len(given))
	}
	f.text = given[0]
	if err = checkFilterCost(f.text); err == nil {
		f.evaluator, err = bexpr.CreateEvaluatorForType(f.text, &bexpr.EvaluatorConfig{MaxMatches: maxFilterMatches}, reflect.TypeFor[T]())
	}
	if err != nil {
		return f, badRequestf("invalid ?filter: %.300s", err)
	}
	return f, nil
}

// checkFilterCost returns an error if an expression is malformed or too expensive. It parses
// the expression itself, because go-bexpr's evaluator puts no limit on its parser.
func checkFilterCost(text string) error {
	if len(text) > maxFilterBytes {
		return fmt.Errorf("it has %d bytes, and the limit is %d", len(text), maxFilterBytes)
	}
	tree, err := bexpr.Parse("", []byte(text), bexpr.MaxExpressions(maxFilterSteps))
	switch {
	case oldmessage.FilterTooComplex.In(err):
		return fmt.Errorf("it takes more than %d steps to parse; use fewer levels of parentheses", maxFilterSteps)
	case err != nil:
		return err
	case regexpSize(tree) > maxRegexpSize:
		return fmt.Errorf("its regular expressions have more than %d instructions; use shorter ones and lower repeat counts", maxRegexpSize)
	}
	return nil
}

// regexpSize returns the number of instructions of the valid regular expressions in a syntax tree.
func regexpSize(tree any) int {
	switch e := tree.(type) {
	case *bexpr.UnaryExpression:
		return regexpSize(e.Operand)
	case *bexpr.BinaryExpression:
		return regexpSize(e.Left) + regexpSize(e.Right)
	case *bexpr.MatchExpression:
		if e.Operator != bexpr.MatchMatches && e.Operator != bexpr.MatchNotMatches {
			return 0
		}
		if re, err := syntax.Parse(e.Value.Raw, syntax.Perl); err == nil {
			return instructions(re)
		}
	}
	return 0
}

// instructions estimates the size of a regular expression's program without compiling it.
func instructions(re *syntax.Regexp) int {
	size := 1
	if re.Op == syntax.OpLiteral {
		size = len(re.Rune)
	}
	for _, sub := range re.Sub {
		size += instructions(sub)
	}
	return size * max(1, re.Min, re.Max) // the parser limits the product of nested counts to 1000
}

// apply returns the items that match. It may modify the slice.
func (f filter[T]) apply(items []T) ([]T, error) {
	if f.evaluator == nil {
		return items, nil
	}
	kept := items[:0]
	for _, item := range items {
		ok, err := f.evaluator.Evaluate(item)
		if err != nil {
			return nil, badRequestf("invalid ?filter: %.300s", err)
		}
		if ok {
			kept = append(kept, item)
		}
	}
	return kept, nil
}

// filtered applies the request's filter to items.
func filtered[T any](r *request, items []T) ([]T, error) {
	f, err := parseFilter[T](r)
	if err != nil {
		return nil, err
	}
	return f.apply(items)
}
