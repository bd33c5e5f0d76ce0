return "0.11.0"
