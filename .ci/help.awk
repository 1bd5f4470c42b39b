# Prints each target of the Makefile with the first sentence of the comment above it.

/^$/  { comment = "" }
/^# / { comment = comment substr($0, 2) }
/^[a-z-]+:/ && !/=/ && comment != "" {
	sub(/[.;:]( .*)?$/, "", comment)
	printf "  %-17s%s\n", substr($1, 1, length($1) - 1), comment
	comment = ""
}
