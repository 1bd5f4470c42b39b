package row

// PackMutations combines consecutive mutations into ones of up to about bytesMax. It does not split a larger one.
func PackMutations(mutations [][]byte, bytesMax int) (packed [][]byte, _ error) {
	for len(mutations) > 0 {
		count := 1
		size := len(mutations[0])
		for count < len(mutations) && size+len(mutations[count]) <= bytesMax {
			size += len(mutations[count])
			count++
		}
		joined, err := JoinMutations(mutations[:count])
		if err != nil {
			return nil, err
		}
		packed = append(packed, joined)
		mutations = mutations[count:]
	}
	return packed, nil
}

// JoinMutations returns one mutation with the updates of all mutations. It may be one of them.
func JoinMutations(mutations [][]byte) ([]byte, error) {
	if len(mutations) == 1 {
		return mutations[0], nil
	}
	updates, err := Updates(mutations...)
	if err != nil {
		return nil, err
	}
	return AppendMutation(nil, updates...), nil
}
