// Builds the component of the project in the current directory. `folkmoot plugin build` runs
// `node .folkmoot/typescript/build.mjs OUTPUT.wasm`.

import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { SourceMap } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import { componentize } from 'componentize-qjs';
import * as esbuild from 'esbuild';

const SDK = fileURLToPath(new URL('src', import.meta.url));
const BUNDLE = '.folkmoot/build/bundle.js';
const WIT = '.folkmoot/build/world.wit';

/** The world of each kind of plugin, by the file of the SDK that defines the kind. */
const WORLDS = {
  'recipe.ts': 'recipe',
  'policy/rebalancer.ts': 'rebalancer',
  'policy/detector.ts': 'failure-detector',
};

/** The interfaces of `src/kernel.ts`, by their packages. */
const INTERFACES = {
  plugin: ['tree', 'sessions', 'waits', 'timers', 'random', 'log'],
  access: ['callers'],
  host: ['budget', 'text', 'revocation', 'clock', 'outside'],
};

/**
 * Replaces `src/kernel.ts` by the imports of a component. Each interface gets a module without side
 * effects, which the bundle contains only if the interface is used.
 * @type {esbuild.Plugin}
 */
const kernelImports = {
  name: 'kernel-imports',
  setup(build) {
    const lines = Object.entries(INTERFACES).flatMap(([from, names]) =>
      names.map((name) => `export { ${name} } from 'interface:${from}/${name}';`),
    );
    build.onLoad({ filter: /kernel\.ts$/ }, (file) =>
      file.path === path.join(SDK, 'kernel.ts') ? { contents: lines.join('\n') } : undefined,
    );
    build.onResolve({ filter: /^interface:/ }, (file) => ({
      path: file.path.slice('interface:'.length),
      namespace: 'interface',
      sideEffects: false,
    }));
    build.onLoad({ filter: /./, namespace: 'interface' }, (file) => ({
      contents: `
        import functions from 'folkmoot:${file.path}@0.1.0';
        export const ${path.posix.basename(file.path)} = functions;`,
    }));
  },
};

/** Returns the plugin and the SDK as one module, with its source map and its contents. */
async function bundle() {
  const source = existsSync('plugin.ts') ? './plugin.ts' : './plugin.js';
  const contents = `
    import plugin from '${source}';
    import { replaceGlobals } from ${JSON.stringify(path.join(SDK, 'globals.ts'))};
    replaceGlobals();
    plugin.enterComponent?.();
    export const { guest, planner, detector } = plugin;`;
  const { outputFiles, metafile } = await esbuild.build({
    stdin: { contents, resolveDir: '.', sourcefile: 'component' },
    outfile: BUNDLE,
    write: false,
    bundle: true,
    format: 'esm',
    platform: 'neutral',
    mainFields: ['module', 'main'],
    target: 'es2024',
    sourcemap: 'external',
    metafile: true,
    logLevel: 'warning',
    external: ['folkmoot:*'],
    plugins: [kernelImports],
  });
  const text = (/** @type {string} */ ending) =>
    outputFiles.find((file) => file.path.endsWith(ending))?.text ?? '';
  return { code: text('.js'), map: text('.map'), contents: metafile.outputs[BUNDLE] };
}

/**
 * Returns the file and the line from which each line of the bundle stems, for tracebacks.
 * @param {string} code
 * @param {string} json The source map.
 */
function origins(code, json) {
  const map = new SourceMap(JSON.parse(json));
  const lines = code.split('\n').map((line, number) => {
    const entry = map.findEntry(number, line.length);
    return 'originalSource' in entry
      ? `${path.posix.basename(entry.originalSource)}:${entry.originalLine + 1}`
      : '';
  });
  return lines.join('\n');
}

/**
 * Returns a WIT package with the component's world. The compiler imports all interfaces of a world,
 * and each of them can require a higher feature level.
 * @param {esbuild.Metafile['outputs'][string] | undefined} contents
 */
function world(contents) {
  const inputs = Object.entries(contents?.inputs ?? {});
  const files = inputs.filter(([, input]) => input.bytesInOutput > 0).map(([file]) => file);
  const isUsed = (/** @type {string} */ file) =>
    files.some((input) => path.resolve(input) === path.join(SDK, file));
  const [kind, ...others] = Object.entries(WORLDS).filter(([file]) => isUsed(file));
  if (!kind || others.length > 0) {
    throw new Error(
      'the project does not define one plugin: export the result of recipe(), rebalancer() or ' +
        'failureDetector() as the default',
    );
  }
  const imports = new Set(contents?.imports.map((imported) => imported.path));
  const added = [...imports].filter((name) => !name.startsWith('folkmoot:plugin/'));
  return `
    package folkmoot:project {
      world plugin {
        include folkmoot:plugin/${kind[1]}@0.1.0;
        ${added.map((name) => `import ${name};`).join('\n')}
      }
    }`;
}

/** @param {string | undefined} output */
async function build(output) {
  if (output === undefined) {
    throw new Error('the file of the component is missing: run `folkmoot plugin build`');
  }
  const { code, map, contents } = await bundle();
  const jsSource = `${code}globalThis.folkmootOrigins = ${JSON.stringify(origins(code, map))};\n`;
  mkdirSync(path.dirname(BUNDLE), { recursive: true });
  // An exception during the build has the lines of this file.
  writeFileSync(BUNDLE, jsSource);
  writeFileSync(WIT, readFileSync('.folkmoot/folkmoot.wit', 'utf8') + world(contents));
  // The interpreter that is optimised for size takes up to twice as long for a call.
  const { component } = await componentize({
    witPath: WIT,
    world: 'folkmoot:project/plugin',
    jsSource,
    jsPath: BUNDLE,
    stubWasi: true,
    sync: true,
  });
  mkdirSync(path.dirname(output), { recursive: true });
  writeFileSync(output, component);
}

try {
  await build(process.argv[2]);
} catch (error) {
  // esbuild has printed its errors with their places.
  if (!(error instanceof Error && 'errors' in error)) {
    console.error(error instanceof Error ? error.message : error);
  }
  process.exitCode = 1;
}
