/** Makes one page of the reference for each entry point, from the declarations that the package ships. */
import { readFileSync } from 'node:fs';

const { exports } = JSON.parse(readFileSync(new URL('../package.json', import.meta.url), 'utf8'));

export default {
  entryPoints: Object.values(exports).flatMap(({ types }) => (types ? `../${types}` : [])),
  tsconfig: 'tsconfig.api.json',
  plugin: ['typedoc-plugin-markdown', 'typedoc-plugin-missing-exports'],
  placeInternalsInOwningModule: true,
  useCustomAnchors: true,
  out: '.cache/api',
  router: 'module',
  flattenOutputFiles: true,
  readme: 'none',
  skipErrorChecking: true,
  disableSources: true,
  excludeExternals: true,
  sort: ['source-order'],
  groupOrder: [
    'Functions',
    'Classes',
    'Interfaces',
    'Constructors',
    'Properties',
    'Accessors',
    '*',
  ],
  hidePageHeader: true,
  hideBreadcrumbs: true,
  useCodeBlocks: true,
  expandParameters: true,
  expandObjects: true,
  parametersFormat: 'table',
  interfacePropertiesFormat: 'table',
  classPropertiesFormat: 'table',
  typeAliasPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  tableColumnSettings: { hideInherited: true, hideModifiers: true, hideOverrides: true },
};
