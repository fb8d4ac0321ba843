"""WorkflowService: valid workflows, actions on a whole workflow, and the answers about its runs."""
