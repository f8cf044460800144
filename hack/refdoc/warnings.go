package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strings"
)

// warningsFile has the table of the sidecar's Warnings. Its comments give their meanings, so refdoc
// parses the file.
const warningsFile = "pkg/plugin/waits/sidecarwarnings.go"

// warningMeanings returns the comment of each row in the table of Warnings, keyed by reason and type.
// known has the values of the constants that name the reasons.
func warningMeanings(root string, known map[string]string) (map[string]string, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filepath.Join(root, warningsFile), nil, parser.ParseComments)
	if err != nil {
		return nil, err
	}
	comments := ast.NewCommentMap(files, file, file.Comments)

	meanings := map[string]string{}
	for node := range ast.Preorder(file) {
		row, isRow := node.(*ast.KeyValueExpr)
		if !isRow {
			continue
		}
		reason, isText := stringOf(row.Key, known)
		if !isText || len(comments[row]) != 1 {
			return nil, fmt.Errorf("%s: a row needs a reason of package wellknown, and one comment above it", files.Position(row.Pos()))
		}
		meanings[reason+" Warning"] = strings.Join(strings.Fields(comments[row][0].Text()), " ")
	}
	return meanings, nil
}
