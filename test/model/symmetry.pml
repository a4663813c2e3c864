/* Members are interchangeable, so a search sorts them after each action. `swap` must cover every variable that refers to one. */
byte swapped;

#define swap_bits(mask) mask = (bit_in(mask, a) == bit_in(mask, b) -> mask : mask ^ (bit_of(a) | bit_of(b)))
#define swap_id(id) id = (id == a -> b : (id == b -> a : id))
#define swap_items(array) swapped = array[a]; array[a] = array[b]; array[b] = swapped; swapped = 0

inline swap(a, b) {
  swap_bits(up); swap_bits(members); swap_bits(voters); swap_bits(whole); swap_bits(guests);
  swap_bits(committed); swap_bits(proposed); swap_bits(leased); swap_bits(bound);
  swap_bits(awaited); swap_bits(streamed); swap_bits(resyncing); swap_bits(keepers); swap_bits(orphans); swap_bits(marked);
  swap_id(primary); swap_id(deposed);
  swap_items(history); swap_items(disk); swap_items(state); swap_items(incoming); swap_items(covered);
  if
  :: RECORDS ->
    swap_items(term); swap_items(server); swap_items(last_entry);
    for (host : 0 .. MEMBERS - 1) { swap_id(server[host]); swap_bits(last_entry[host]) }
  :: else
  fi
}

/* Any key is sound. One that tells more members apart saves more states. */
#define key(i) ((primary == i) << 14 | state[i] << 11 | term[i] << 9 | history[i] << 7 | bit_in(up, i) << 6 | bit_in(guests, i) << 5 | \
                bit_in(committed, i) << 4 | bit_in(proposed, i) << 3 | bit_in(voters, i) << 2 | bit_in(resyncing, i) << 1 | bit_in(streamed, i))

inline order(i, j) { if :: key(i) < key(j) -> swap(i, j) :: else fi }
inline sort_members() { order(0, 1); order(1, 2); order(0, 1) }
