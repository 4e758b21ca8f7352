/** Inverts a table that lists, for each fact, the names of the commands that have it. */
export function byName(table: Readonly<Record<string, string>>): ReadonlyMap<string, string> {
  return new Map(
    Object.entries(table).flatMap(([fact, names]) => names.split(/\s+/).map(name => [name, fact] as const)),
  )
}
