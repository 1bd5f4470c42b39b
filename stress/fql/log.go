package fql

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"helenus/internal/adminapi/report"
)

// Log is the full query logs of some nodes. It can be read several times.
type Log struct {
	nodes [][]file // the files of each node, oldest first
}

// file is a file of a log. Readers stop at size, so that they agree although a node appends to the file.
type file struct {
	path string
	size int64
}

const cassandraSuffix = ".cq4"

// Open lists the files of a log. Each path is a file, or the directory of one node. Files that are named one by one
// belong to the same node if they are in the same directory. A file that is named twice is read once.
func Open(paths []string) (*Log, error) {
	var all []string
	for _, path := range paths {
		found, err := list(filepath.Clean(path))
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	slices.Sort(all)

	l := &Log{}
	nodeOf := map[string]int{}
	seen := map[string]bool{}
	for _, path := range all {
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if !info.Mode().IsRegular() {
			return nil, fmt.Errorf("%s is not a regular file", path)
		}

		// A second name of a file would double its rates, and repeat its writes.
		resolved, err := resolve(path)
		if err != nil {
			return nil, err
		}
		if seen[resolved] {
			continue
		}
		seen[resolved] = true

		dir := filepath.Dir(path)
		if _, ok := nodeOf[dir]; !ok {
			nodeOf[dir] = len(l.nodes)
			l.nodes = append(l.nodes, nil)
		}
		l.nodes[nodeOf[dir]] = append(l.nodes[nodeOf[dir]], file{path, info.Size()})
	}
	return l, nil
}

// resolve returns the absolute path of a file, without symbolic links.
func resolve(path string) (string, error) {
	absolute, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(absolute)
}

func list(path string) (files []string, err error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.IsDir() {
		if !slices.Contains([]string{cassandraSuffix, ".jsonl"}, filepath.Ext(path)) {
			return nil, fmt.Errorf("%s is not a full query log: its name must end in .cq4 or .jsonl", path)
		}
		return []string{path}, nil
	}

	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		isOurs := strings.HasPrefix(e.Name(), report.QueryLogName+"-") && strings.HasSuffix(e.Name(), ".jsonl")
		if isOurs || strings.HasSuffix(e.Name(), cassandraSuffix) {
			files = append(files, filepath.Join(path, e.Name()))
		}
	}
	if len(files) == 0 {
		return nil, fmt.Errorf("%s has no files of a full query log (*.cq4 or %s-*.jsonl); name the directory of "+
			"each node", path, report.QueryLogName)
	}
	return files, nil
}

// decoder returns the entries of a file, and then io.EOF.
type decoder interface {
	next() (*entry, error)
}

// bufferBytes exceeds the length of every line that a Helenus node writes.
const bufferBytes = 128 << 10

func newDecoder(path string, in io.Reader, skipped Skipped) decoder {
	buffered := bufio.NewReaderSize(in, bufferBytes)
	if strings.HasSuffix(path, cassandraSuffix) {
		return &cassandraFile{in: buffered, at: Position{File: path}, skipped: skipped}
	}
	return &helenusFile{in: buffered, at: Position{File: path}, skipped: skipped}
}

// source reads the files of one node in turn.
type source struct {
	files   []file // not opened yet
	open    *os.File
	decoder decoder
	reached time.Time // the start of the last entry
}

func (s *source) next(skipped Skipped) (*entry, error) {
	for {
		if s.open == nil {
			if len(s.files) == 0 {
				return nil, io.EOF
			}
			first := s.files[0]
			f, err := os.Open(first.path)
			if err != nil {
				return nil, err
			}
			s.files = s.files[1:]
			s.open = f
			s.decoder = newDecoder(first.path, io.LimitReader(f, first.size), skipped)
		}

		e, err := s.decoder.next()
		if !errors.Is(err, io.EOF) {
			return e, err
		}
		s.close()
	}
}

func (s *source) close() {
	if s.open != nil {
		_ = s.open.Close() // it has only been read
		s.open = nil
	}
}
