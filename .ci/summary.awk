# Summarizes the output of `go test -v`. Prints a line for each package as it finishes, then the reasons
# for which tests were skipped, then each failed test with its own output, then the totals.
# Subtests come before their parent, whose output is often a long log. A line that begins with "=== NOTE " is
# printed at once, even if its test passes.

BEGIN { namesMax = 3 }

function fail(text) { failures[failureLines++] = text }

# skip records a skipped test under its reason.
function skip(name, why) {
	if (!(why in skips)) reasons[reasonCount++] = why
	if (++skips[why] <= namesMax) skippedNames[why] = skippedNames[why] " " name
}

# report moves a test's output to the failures.
function report(name,  i) {
	for (i = 0; i < lines[name]; i++) fail(output[name, i])
	delete lines[name]
}

# finish is called when all results of a test and its subtests have been read.
function finish(  name) {
	if (ended == "") return
	if (test == ended) {
		for (name in lines) if (index(name, ended "/") == 1) report(name) # subtests that a crash has interrupted
		report(test)
	}
	for (name in lines) if (name == ended || index(name, ended "/") == 1) delete lines[name]
	test = ended = ""
}

# unfinished reports the tests that never finished, for example after a panic.
function unfinished(  name) {
	for (name in lines) { fail("--- did not finish: " name); report(name) }
}

/^=== NOTE /                        { print substr($0, 10); next }
/^(=== (RUN|NAME|CONT|PAUSE) |--- (PASS|SKIP|FAIL): |ok  \t|FAIL\t)/ { finish(); test = "" }
/^=== (RUN|NAME|CONT|PAUSE) /       { test = $3; next }
/^--- PASS: /                       { ended = $3; passed++; next }
/^--- SKIP: /                       { ended = $3; skip($3, reason[$3]); next }
/^--- FAIL: /                       { ended = test = $3; failed++; fail($0); names = names " " $3; next }
ended != "" && /^ +--- FAIL: /      { fail($0); report($3); next }
ended != "" && /^ +--- (PASS|SKIP)/ { delete lines[$3]; next }
/^(PASS$|FAIL$|\? |testing: warning)/ { next }
/^FAIL\t/                           { broken++; unfinished(); fail($0) }
/^(ok  |FAIL)\t/                    { split("", output); split("", lines) }
test == ""                          { print; next } # a package's result, or compiler output
/\.go:[0-9]+: /                     { reason[test] = $0; sub(/^ *[^ ]+\.go:[0-9]+: /, "", reason[test]) }
                                    { output[test, lines[test]++] = $0 }
END {
	finish()
	unfinished()
	if (reasonCount) print "\nskipped:"
	for (i = 0; i < reasonCount; i++) {
		more = skips[reasons[i]] - namesMax
		printf "  %s:%s%s\n", reasons[i], skippedNames[reasons[i]], (more > 0 ? " and " more " more" : "")
	}
	if (failureLines) print "\nfailed:"
	for (i = 0; i < failureLines; i++) print failures[i]
	printf "\n%d passed, %d failed%s\n", passed, failed, failed ? ":" names : ""
	exit (failed || broken) ? 1 : 0
}
