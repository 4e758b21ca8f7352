import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { dirname, join, relative, resolve } from 'node:path'
import { describe, it } from 'node:test'
import { parse } from 'yaml'
import { supportedLevel } from '../../src/base/feature-levels.ts'
import { compiledMain, programArguments } from '../support/program.ts'
import { assertShown } from './tables.ts'

const root = resolve(import.meta.dirname, '../..')
const read = (path: string) => readFileSync(join(root, path), 'utf8')
const pages = [
  'README.md',
  'CHANGELOG.md',
  'CONTRIBUTING.md',
  'SECURITY.md',
  ...readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' })
    .filter(name => name.endsWith('.md'))
    .map(name => `docs/${name}`),
]
const {
  files: packed,
  scripts,
  version,
} = JSON.parse(read('package.json')) as {
  version: string
  files: string[]
  scripts: Record<string, string>
}

/** Removes code blocks, in which `#` starts a comment and nothing is a link. */
const proseOf = (text: string) => text.replaceAll(/^```[\s\S]*?^```$/gm, '')

/** Returns the anchors that GitHub generates for a page's headings. */
function anchorsOf(page: string): Set<string> {
  const headings = [...proseOf(read(page)).matchAll(/^#+ (.+)$/gm)]
  return new Set(
    headings.map(([, text]) =>
      text!
        .toLowerCase()
        .replaceAll(/[^\p{L}\p{N}\s_-]/gu, '')
        .replaceAll(' ', '-'),
    ),
  )
}

const linksOf = (page: string) =>
  [...proseOf(read(page)).matchAll(/\]\(([^)\s]+)\)/g)].map(([, link]) => link!)

/** Returns the broken links as `page: link`. */
function deadLinks(page: string, links: readonly string[]): string[] {
  return links
    .filter(link => {
      if (/^https?:/.test(link)) return false
      const [path = '', anchor] = link.split('#')
      const target = path === '' ? page : relative(root, resolve(root, dirname(page), path))
      if (!existsSync(join(root, target))) return true
      const isPacked = ['README.md', 'LICENSE', ...packed].some(
        each => target === each || target.startsWith(`${each}/`),
      )
      return !isPacked || (anchor !== undefined && !anchorsOf(target).has(anchor))
    })
    .map(link => `${page}: ${link}`)
}

/** The subcommands that `roundhouse --help` lists. */
function subcommandsOf(): string[] {
  const program = compiledMain === null ? programArguments(join(root, 'src/main.ts')) : [compiledMain]
  const help = execFileSync(process.execPath, [...program, '--help'], { encoding: 'utf8' })
  return [...help.split('\nMore:')[0]!.matchAll(/^ {2}([a-z][a-z -]*?) {2,}/gm)].map(
    ([, subcommand]) => subcommand!,
  )
}

describe('the documentation', () => {
  it('has no dead links in the repository or in the package', () => {
    assert.deepEqual(
      pages.flatMap(page => deadLinks(page, linksOf(page))),
      [],
    )
  })

  it('has the section that each alert links to', () => {
    const { groups } = parse(read('deploy/prometheus/alerts.yml')) as {
      groups: { rules: { alert: string; annotations: { runbook_url?: string } }[] }[]
    }
    const rules = groups.flatMap(group => group.rules)
    assert.ok(rules.length > 20)
    for (const { alert, annotations } of rules) {
      const { runbook_url: link = '' } = annotations
      assert.match(link, /^docs\/.+\.md#.+$/, `${alert} links to no section`)
      assert.deepEqual(deadLinks('README.md', [link]), [], alert)
    }
  })

  it('is listed in the README, page by page', () => {
    const readme = read('README.md')
    const listed = readme.slice(readme.indexOf('## Documentation'))
    assert.deepEqual(
      pages.filter(page => page !== 'README.md' && !listed.includes(`](${page})`)),
      [],
    )
  })

  it('never runs the program with npx, which outside a project would run another package', () => {
    assert.deepEqual(
      pages.filter(page => page !== 'CHANGELOG.md' && read(page).includes('npx roundhouse')),
      [],
    )
  })

  it('lists every error code with its current statuses', () => assertShown('errors'))

  it('has the version of package.json in every package name, image tag and chart', () => {
    const deployed = readdirSync(join(root, 'deploy'), { recursive: true, encoding: 'utf8' })
      .map(name => `deploy/${name}`)
      .filter(path => statSync(join(root, path)).isFile())
    const others = ['Dockerfile', 'docker-compose.yml', 'docker-compose.tls.yml', 'scripts/client-readme.md']
    // "Release 0.5.0" and "measured with Roundhouse 0.5.0" are facts about the past, and do not match.
    const current =
      /(?:roundhouse(?:-client)?[-:@]v?|^(?:appV|v)ersion: ['"]?|--version[ =]|\btag[=:] ?['"]?|#v)(\d+\.\d+\.\d+)/gm
    const found = [...pages, ...deployed, ...others].flatMap(path =>
      [...read(path).matchAll(current)].map(([text, number]) => ({ path, text, number })),
    )
    assert.ok(found.length >= 6, 'the pattern finds the known places')
    assert.deepEqual(
      found.filter(({ number }) => number !== version),
      [],
    )
    const lock = JSON.parse(read('package-lock.json'))
    assert.deepEqual([lock.version, lock.packages[''].version], [version, version])
  })

  it('has the version of package.json and the newest feature level at the top of the list of releases', () => {
    const [, reported, level] = /^\|--.*\n\|.*\|.*\| (.+) \| (\d+) \|$/m.exec(
      read('docs/operations/upgrading.md'),
    )!
    assert.deepEqual([reported, Number(level)], [version, supportedLevel])
    assert.equal(/^## (?!Unreleased$)(.+)$/m.exec(read('CHANGELOG.md'))![1], version)
  })

  it('names only files that exist', () => {
    const missing = pages.flatMap(page =>
      [...read(page).matchAll(/`((?:src|test|proto|docs|scripts|\.ci)\/[\w./-]*)`/g)]
        .map(([, path]) => path!)
        .filter(path => !existsSync(join(root, path)))
        .map(path => `${page}: ${path}`),
    )
    assert.deepEqual(missing, [])
  })

  it('shows only subcommands and scripts that exist, and names every subcommand in docs/reference/cli.md', () => {
    const subcommands = subcommandsOf()
    assert.ok(subcommands.length > 20)
    const words = new Set(subcommands.flatMap(subcommand => [subcommand, subcommand.split(' ')[0]!]))
    const unknown = pages.flatMap(page => [
      ...[...read(page).matchAll(/(?:^|\.\/|`|\()roundhouse ([a-z][a-z-]*)/gm)]
        .filter(([, word]) => !words.has(word!))
        .map(([text]) => `${page}: ${text}`),
      ...[...read(page).matchAll(/npm run (?:-s |--silent )?([a-z][\w:-]*)/g)]
        .filter(([, name]) => !(name! in scripts))
        .map(([text]) => `${page}: ${text}`),
    ])
    assert.deepEqual(unknown, [])
    const reference = read('docs/reference/cli.md')
    assert.deepEqual(
      subcommands.filter(subcommand => !reference.includes(`\`${subcommand}\``)),
      [],
    )
  })
})
